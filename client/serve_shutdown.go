package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// Server is a [*net/http.Server] or a *grpc.Server. Another type needs the methods with which one of
// them stops: Shutdown and Close, or GracefulStop and Stop.
type Server interface {
	Serve(net.Listener) error
}

type httpServer interface {
	Shutdown(context.Context) error
	Close() error
}

type grpcServer interface {
	GracefulStop()
	Stop()
}

// stoppableServer is a [Server] of either kind.
type stoppableServer struct {
	Server
	finish func(context.Context) // waits for the open requests; it may ignore the context
	cutOff func()
}

func stoppable(server Server) (stoppableServer, error) {
	switch s := server.(type) {
	case httpServer:
		// Their other errors are those of closing the listener.
		return stoppableServer{server, func(ctx context.Context) { _ = s.Shutdown(ctx) }, func() { _ = s.Close() }}, nil
	case grpcServer:
		return stoppableServer{server, func(context.Context) { s.GracefulStop() }, s.Stop}, nil
	}
	return stoppableServer{}, fmt.Errorf(
		"a server of type %T cannot be stopped; it needs Shutdown and Close, or GracefulStop and Stop", server)
}

// cutOffTimeout limits the wait for a server that has cut its requests off. With an option, gRPC's
// Stop waits for handlers that ignore their context.
const cutOffTimeout = time.Second

// shutDown stops the server, and reports whether all requests and connections have ended in time.
func (s *service) shutDown(ctx context.Context) bool {
	isFinished := returnsWithin(ctx, s.shutdownTimeout, func(ctx context.Context) {
		s.server.finish(ctx)
		s.connections.awaitConnections(ctx)
	})
	if !isFinished {
		s.connections.closeConnections()
		returnsWithin(ctx, cutOffTimeout, func(context.Context) { s.server.cutOff() })
	}
	return isFinished
}

// returnsWithin calls f in a goroutine. The context of f ends when the wait for it is over.
func returnsWithin(ctx context.Context, timeout time.Duration, f func(context.Context)) bool {
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		f(running)
	}()
	select {
	case <-returned:
		return true
	case <-time.After(timeout):
		return false
	}
}

// stoppedByItself returns the error for a server whose method Serve has returned err, which may be nil.
func stoppedByItself(err error) error {
	if err == nil {
		return errors.New("server stopped before the context was done")
	}
	return fmt.Errorf("server stopped before the context was done: %w", err)
}
