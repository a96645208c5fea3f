package nodeadmin

import (
	"context"
	"time"

	"github.com/musterhq/muster/server"
)

// closeTimeout limits how long a node may take to transfer leadership and to finish requests.
const closeTimeout = 20 * time.Second

// RunningServer is a node that was started. *server.Server implements it.
type RunningServer interface {
	HTTPAddr() string
	URL() string
	GossipAddr() string
	DNSAddr() string
	Ready() error
	Failed() <-chan error
	Close(ctx context.Context) error
}

// StartFunc starts a node and returns when it serves requests.
type StartFunc func(ctx context.Context, c server.Config) (RunningServer, error)

// StartNode is the [StartFunc] that starts a real node.
func StartNode(ctx context.Context, c server.Config) (RunningServer, error) {
	return server.Start(ctx, c)
}

// CloseNode closes a node within a time limit of its own. It ignores the end of ctx, because a
// signal has usually ended ctx already.
func CloseNode(ctx context.Context, n RunningServer) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return n.Close(ctx)
}

// NodeError means that a node can't continue. The process exits without closing the node, because
// its data may be wrong.
type NodeError struct {
	Name string // empty if there is only one node
	Err  error
}

// Error implements error.
func (e *NodeError) Error() string {
	if e.Name == "" {
		return "node cannot continue: " + e.Err.Error()
	}
	return "node " + e.Name + " cannot continue: " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *NodeError) Unwrap() error { return e.Err }

// IgnoreIfDone returns nil if ctx has ended: a signal during the start is not an error.
func IgnoreIfDone(ctx context.Context, err error) error {
	select {
	case <-ctx.Done():
		return nil
	default:
		return err
	}
}
