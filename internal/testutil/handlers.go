package testutil

import "context"

// Handlers is an [rpc.Server] and an [rpc.Caller] without a network. It is not safe to set handlers concurrently.
type Handlers map[string]func(ctx context.Context, request []byte) ([]byte, error)

// Handle sets a handler.
func (h Handlers) Handle(name string, handler func(context.Context, []byte) ([]byte, error)) {
	h[name] = handler
}

// Call calls a handler, whatever the Raft ID is.
func (h Handlers) Call(ctx context.Context, _, name string, request []byte) ([]byte, error) {
	return h[name](ctx, request)
}
