package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

// Server is a [*net/http.Server] or a *grpc.Server. Another type needs the methods with which one of
// them stops: Shutdown and Close, or GracefulStop and Stop. An HTTP server whose TLSConfig has a
// certificate serves HTTPS.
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
	serve  func(net.Listener) error
	finish func(context.Context) // waits for the open requests; it may ignore the context
	cutOff func()
}

func stoppable(server Server) (stoppableServer, error) {
	switch s := server.(type) {
	case httpServer:
		return stoppableServer{
			serve:  withOwnTLS(server),
			finish: func(ctx context.Context) { _ = s.Shutdown(ctx) }, // It can only fail to close the listener.
			cutOff: func() { _ = s.Close() },
		}, nil
	case grpcServer:
		return stoppableServer{server.Serve, func(context.Context) { s.GracefulStop() }, s.Stop}, nil
	}
	return stoppableServer{}, fmt.Errorf(
		"a server of type %T cannot be stopped; it needs Shutdown and Close, or GracefulStop and Stop", server)
}

// withOwnTLS returns the method that serves a listener. [http.Server.Serve] would ignore a
// certificate, and serve plain text.
func withOwnTLS(server Server) func(net.Listener) error {
	s, ok := server.(*http.Server)
	if !ok || s.TLSConfig == nil {
		return server.Serve
	}
	hasCallback := s.TLSConfig.GetCertificate != nil || s.TLSConfig.GetConfigForClient != nil
	if len(s.TLSConfig.Certificates) == 0 && !hasCallback {
		return server.Serve
	}
	return func(l net.Listener) error { return s.ServeTLS(l, "", "") }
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

// These are the errors for a server that has stopped before the context of [Client.Serve] was done.
var (
	errServerStopped = errors.New("server was stopped before the context was done")
	errServerFailed  = errors.New("server failed")
)

// stoppedEarly returns the error for a server whose method Serve has returned err. gRPC returns nil
// if the application stops it.
func stoppedEarly(err error) error {
	switch {
	case err == nil:
		return errServerStopped
	case errors.Is(err, http.ErrServerClosed):
		return fmt.Errorf("%w: %w", errServerStopped, err)
	default:
		return fmt.Errorf("%w: %w", errServerFailed, err)
	}
}
