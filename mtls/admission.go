package mtls

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/registry"
)

// Server decides who may call a service, and remembers who has called it. All listeners of a
// process share the server. Its rules still apply to a connection whose listener was closed. Its
// methods are safe for concurrent use.
type Server struct {
	id          *Identity
	refusePlain bool
	log         *slog.Logger
	newCaller   chan<- struct{}
	hasRules    chan struct{} // closed by the first SetRules
	once        sync.Once

	mu      sync.Mutex
	rules   *registry.Access
	open    map[*Incoming]struct{}
	callers map[api.SeenCaller]lastConnection // the keys have only a name or an address
	since   time.Time                         // callers is complete from this time on
}

// ServerConfig configures a [Server].
type ServerConfig struct {
	RejectPlaintext bool            // refuse connections without TLS, even if the rules are not enforced
	NewCaller       chan<- struct{} // is notified of callers that are not in the last report; may be nil
	Logger          *slog.Logger    // required
}

// NewServer returns a server that accepts nothing until it has its rules.
func NewServer(id *Identity, config ServerConfig) *Server {
	return &Server{
		id:          id,
		refusePlain: config.RejectPlaintext,
		log:         ratelog.New(config.Logger),
		newCaller:   config.NewCaller,
		hasRules:    make(chan struct{}),
		open:        map[*Incoming]struct{}{},
		callers:     map[api.SeenCaller]lastConnection{},
		since:       time.Now(),
	}
}

// SetRules replaces the rules, which may be nil.
// When it returns, the connections that they refuse are closed.
func (s *Server) SetRules(rules *registry.Access) {
	s.mu.Lock()
	changed := s.rules != rules
	s.rules = rules
	s.mu.Unlock()
	s.once.Do(func() { close(s.hasRules) })
	if changed {
		s.closeRefused()
	}
}

// FollowCAs closes connections when their CA is removed, until ctx ends. The expiry of a
// certificate closes none.
func (s *Server) FollowCAs(ctx context.Context) {
	for range s.id.Certificates(ctx) {
		s.closeRefused()
	}
}

// HasCertificate reports whether the server has a valid certificate now.
func (s *Server) HasCertificate() bool { return s.id.State().isValid() }

// Await waits until the server has its certificate and its rules; see [Identity.Await].
func (s *Server) Await(ctx context.Context) error {
	if err := s.id.Await(ctx); err != nil {
		return err
	}
	if !concurrent.Receive(ctx, s.hasRules) {
		return fmt.Errorf("access rules for %s have not been loaded yet: %w", s.id.name, context.Cause(ctx))
	}
	return nil
}

func (s *Server) closeRefused() {
	refused := map[*Incoming]error{}
	s.mu.Lock()
	for c := range s.open {
		if err := s.check(c.peer); err != nil {
			refused[c] = err
		}
	}
	s.mu.Unlock()

	for c, err := range refused {
		c.reset()
		s.remove(c)
		s.log.Warn("closed connection that is no longer authorized", "from", c.raw.RemoteAddr(), "reason", err)
	}
}

// check returns the reason why a peer is refused, or nil if it is allowed. For a plain connection,
// peer is the zero value. s.mu must be held.
func (s *Server) check(peer auth.Peer) error {
	switch {
	case peer.Name != "" && !s.id.State().Certificate.Trusts(peer):
		return errors.New("caller's CA is no longer trusted")
	case peer.Name != auth.NodeName && s.rules.Refuses(peer.Name):
		return Refusal(peer.Name, s.id.name)
	case peer.Name == "" && s.refusePlain:
		return fmt.Errorf("%w: %s requires mTLS, but the caller has no identity", ErrRefused, s.id.name)
	}
	return nil
}

func (s *Server) refuses(peer auth.Peer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.check(peer) != nil
}

// admit returns an error if a connection is refused.
// Otherwise it records the connection as open, so that later changes of the rules apply to it.
func (s *Server) admit(c *Incoming) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.check(c.peer)
	if isNews := s.remember(c, err != nil); isNews {
		concurrent.Notify(s.newCaller)
	}
	if err != nil {
		return err
	}
	s.open[c] = struct{}{}
	return nil
}

func (s *Server) remove(c *Incoming) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, open := s.open[c]; open {
		delete(s.open, c)
		s.remember(c, false)
	}
}
