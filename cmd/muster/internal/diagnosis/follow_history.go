package diagnosis

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
)

type historyResponse = apiclient.Response[api.HistoryEventList]

// historyReader polls the history. Its position is an index of the Raft log, which means the same
// on all nodes and does not depend on their clocks. So it neither misses nor repeats a record when
// it switches to another node. Its reads are linearizable, so they also fail if the nodes respond
// but have lost their quorum.
type historyReader struct {
	query apiclient.TransitionQuery // the selection of the user
	read  func(context.Context, apiclient.TransitionQuery) (historyResponse, error)

	// The position. Without an index, the next read begins at the user's --since, or else at
	// readAt.
	cluster string    // the cluster whose log index refers to; empty before the first response
	index   uint64    // up to which the history was read
	readAt  time.Time // when the last successful read began, or else the start of the command

	crashLoops crashLoops
}

// readNew advances the position, and returns the events that are worth a notification, the oldest
// first.
func (h *historyReader) readNew(ctx context.Context) (events []api.HistoryEvent, err error) {
	began := time.Now()
	response, err := h.read(ctx, h.nextQuery())
	if err != nil {
		return nil, err
	}
	list := response.Body
	if h.index != 0 && (response.Cluster != h.cluster || list.Index < h.index) {
		h.index = 0 // The cluster was recovered or replaced, so the index means nothing in its log.
		return h.readNew(ctx)
	}
	h.cluster = response.Cluster
	h.index = list.Index
	h.readAt = began
	h.query.Since = ""

	maps.DeleteFunc(h.crashLoops, func(_ crashingProcess, l crashLoop) bool { return began.Sub(l.seen) > crashLoopGap })
	for _, e := range slices.Backward(list.Events) {
		if h.shouldReport(e) {
			events = append(events, e)
		}
	}
	return events, nil
}

// nextQuery selects the events after the position. Without an index it selects them by time, which
// also includes the incidents and failovers that are still open.
func (h *historyReader) nextQuery() apiclient.TransitionQuery {
	q := h.query
	q.Linearizable = true
	q.Limit = math.MaxInt32
	q.After = h.index
	if q.After == 0 && q.Since == "" {
		q.Since = time.Since(h.readAt).String() // A duration does not depend on the clock of this machine.
	}
	return q
}

func (h *historyReader) shouldReport(e api.HistoryEvent) bool {
	switch e.Kind {
	case api.KindIncident, api.KindFailover, api.KindRollback:
		return true
	case api.KindCrash:
		return h.crashLoops.count(e)
	default:
		return false
	}
}
