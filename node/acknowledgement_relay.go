package node

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// Acknowledge records the index that the caller of an acknowledging watch has applied. The watch
// may be open on any node. The error is [api.ErrWatchNotFound] if the watch has ended,
// [fault.ErrConflict] if the index was not sent, and [fault.ErrTimeout] if the node of the watch
// does not respond. Only the owner of the watch may do this.
func (n *Node) Acknowledge(ctx context.Context, caller Caller, watchID string, index uint64) error {
	return n.updateWatch(ctx, caller, watchID, watchUpdate{Index: index})
}

// EndWatch removes an acknowledging watch whose data the caller no longer uses, so that drains do
// not wait for it. It has the errors of [Node.Acknowledge].
func (n *Node) EndWatch(ctx context.Context, caller Caller, watchID string) error {
	return n.updateWatch(ctx, caller, watchID, watchUpdate{End: true})
}

// watchIDSeparator joins the two parts of the id that a caller gets: the ID of the watch on its
// node, and the Raft ID of the node.
const watchIDSeparator = "."

// watchUpdate is what the caller of an acknowledging watch tells the node of the watch.
type watchUpdate struct {
	ID    string `json:"id"` // on that node
	Owner string `json:"owner"`
	Index uint64 `json:"index"`
	End   bool   `json:"end"`
}

func (n *Node) updateWatch(ctx context.Context, caller Caller, watchID string, update watchUpdate) error {
	if err := n.authorizeAny(caller); err != nil {
		return err
	}
	var raftID string
	update.Owner = caller.owner()
	update.ID, raftID, _ = strings.Cut(watchID, watchIDSeparator)
	_, err := callWatch.Send(ctx, n.relayTo(raftID, relayTimeout), update)
	if errors.Is(err, fault.ErrNodeNotFound) {
		return fmt.Errorf("%w: the node that issued this watch ID is not in the cluster; "+
			"reconnect the watch to get a new ID",
			api.ErrWatchNotFound)
	}
	return n.refuse(caller, err)
}

func (n *Node) updateOwnWatch(_ context.Context, update watchUpdate) (struct{}, error) {
	if update.End {
		return struct{}{}, n.watchers.Remove(update.Owner, update.ID)
	}
	return struct{}{}, n.watchers.Acknowledge(update.Owner, update.ID, update.Index)
}
