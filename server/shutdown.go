package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/store/diskstall"
)

// Close transfers leadership, finishes the requests that are running, writes the state and closes
// the files. The node stays a member of its cluster. The context limits how long Close waits for
// other nodes and for clients. Only the first call has an effect. If the disk hangs, Close gives up
// with a [diskstall.ErrStalled], and the process must exit.
func (s *Server) Close(ctx context.Context) error {
	s.closeOnce.Do(func() {
		s.member.AnnounceStop(ctx)
		s.member.StepDown(ctx)
		s.closeErr = s.closeUnlessStalled(ctx)
	})
	return s.closeErr
}

func (s *Server) closeUnlessStalled(ctx context.Context) error {
	closed := make(chan error, 1)
	go func() { closed <- s.close(ctx) }()
	for {
		select {
		case err := <-closed:
			return err
		case <-time.After(time.Second):
			if err := s.stalls.Err(); err != nil {
				s.member.ClosePorts()
				return fmt.Errorf("close data files: %w", err)
			}
		}
	}
}

// close stops all parts in the reverse order of their start.
// A failed start leaves the later parts nil.
func (s *Server) close(ctx context.Context) error {
	var errs []error
	check := func(action string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", action, err))
		}
	}
	if s.http != nil {
		check("shut down HTTP server", s.http.Shutdown(ctx))
	}
	s.stopWorkers()
	if s.prober != nil {
		s.prober.Close()
	}
	s.stopStorage() // Entries that are applied later are still in the Raft log.
	if s.member != nil {
		check("stop Raft and gossip", s.member.Close(ctx))
	}
	if s.checkpoint != nil {
		check("close checkpoint", s.checkpoint.Close())
	}
	if s.dnsPorts != nil {
		s.dnsPorts.Close()
	}
	if s.listener != nil {
		if err := s.listener.Close(); !errors.Is(err, net.ErrClosed) {
			check("close HTTP port", err)
		}
	}
	if s.dataDir != nil {
		check("unlock data directory", s.dataDir.Close())
	}
	return errors.Join(errs...)
}

// Failed receives the error after which the node can't continue. Exit the process then, without
// calling [Server.Close]: the node may have a wrong state.
func (s *Server) Failed() <-chan error { return s.failed }

// fail makes the node fail if err is not nil. Only the first error counts.
func (s *Server) fail(action string, err error) {
	if err == nil {
		return
	}
	select {
	case s.failed <- fmt.Errorf("%s: %w", action, err):
	default:
	}
}

func (s *Server) watchFailures(ctx context.Context) {
	select {
	case err := <-s.machine.Failed():
		s.fail("apply Raft log", err)
	case err := <-s.member.Failed():
		if errors.Is(err, diskstall.ErrStalled) {
			s.closeClientPorts() // A thread that waits for the disk can keep the process from exiting.
		}
		s.fail("run Raft and gossip", err)
	case <-ctx.Done():
	}
}

// closeClientPorts closes the ports of the API and of DNS, and ends the requests that are running.
func (s *Server) closeClientPorts() {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.http.Shutdown(ended) // The error says that requests were interrupted.
	if s.dnsPorts != nil {
		s.dnsPorts.Close()
	}
}
