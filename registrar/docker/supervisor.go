package docker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
)

// errAddressChanged ends the sync for one owner, whose name contains the address.
var errAddressChanged = errors.New("local address changed")

// Supervisor keeps the sync of an engine running while the engine, the network and the address of
// the host come and go. It is not safe for concurrent use.
type Supervisor struct {
	Engine  *Engine
	Address string // at which callers reach the host; "" for the local address

	// LocalAddress returns the address from which this machine reaches the nodes.
	LocalAddress func(context.Context) (string, error)

	// Connect connects to the registry, and returns the result of run.
	Connect func(ctx context.Context, run func(context.Context, Connection) error) error

	// Leave closes the connections from the old address, which get no responses, and deregisters
	// the instances of the owner that had this address.
	Leave func(ctx context.Context, owner string) error

	localAddress string // "" while it is unknown
}

// Connection is the registry as a [Supervisor] uses it from one local address.
type Connection struct {
	Log *slog.Logger

	// Follow keeps the instances of an owner equal to the lists of a source, until the source
	// returns. It gets the source from newSource.
	Follow func(ctx context.Context, owner string, newSource func(lifecycle.AddressWatch) registrar.Source) error
}

// Identify sets the name and the address of the engine, which together name the owner of the
// instances. A name that is already set stays.
func (s *Supervisor) Identify(ctx context.Context) (err error) {
	if err := s.Engine.ReadName(ctx); err != nil {
		return err
	}
	if s.localAddress == "" {
		// With an Address, the local address is only needed to allow ports on loopback.
		if s.localAddress, err = s.LocalAddress(ctx); err != nil && s.Address == "" {
			return err
		}
	}
	s.Engine.Address = cmp.Or(s.Address, s.localAddress)
	s.Engine.NodesOnLoopback = net.ParseIP(s.localAddress).IsLoopback()
	return nil
}

// Run syncs until ctx ends, or until an error such as [ErrGaveUp]. Without an Address, it starts
// anew whenever the local address has changed.
func (s *Supervisor) Run(ctx context.Context) error {
	usesDefaults := s.Address == "" && s.Engine.Name == ""
	for {
		var log *slog.Logger
		err := s.Connect(ctx, func(ctx context.Context, c Connection) error {
			log = c.Log
			return s.follow(ctx, c, usesDefaults)
		})
		if !errors.Is(err, errAddressChanged) {
			return err
		}
		log.Warn("local address changed", "from", s.Engine.Address, "to", s.localAddress)
		if err := s.Leave(ctx, s.Engine.Owner()); err != nil {
			log.Warn("failed to deregister instances at the old address", "error", err,
				"hint", "the instances remain registered until their leases expire")
		}
	}
}

func (s *Supervisor) follow(ctx context.Context, c Connection, usesDefaults bool) error {
	// After a boot, the engine and the network may start later than the sync.
	var logged string
	for err := s.Identify(ctx); err != nil; err = s.Identify(ctx) {
		if errors.Is(err, ErrGaveUp) {
			return err
		}
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			c.Log.Error("failed to start sync, retrying", "error", err)
		}
		if !concurrent.Sleep(ctx, time.Second) {
			return nil
		}
	}
	if name, _ := os.Hostname(); usesDefaults && name != s.Engine.Name {
		c.Log.Warn("container engine host name differs from the local host name",
			"engine", s.Engine.Name, "address", s.Engine.Address,
			"hint", "if the sync process runs in a container or on another machine, "+
				"change the address setting to the address of the engine's host")
	}
	return c.Follow(ctx, s.Engine.Owner(), s.source)
}

// source follows the engine and the local address. Without an Address, a change of the local
// address ends it with errAddressChanged.
func (s *Supervisor) source(watch lifecycle.AddressWatch) registrar.Source {
	return func(ctx context.Context, update func([]registrar.Entry, error)) (err error) {
		follow := func(ctx context.Context) { err = s.Engine.Follow(ctx, update) }
		for {
			next := watch.RunUntilChange(ctx, s.localAddress, follow)
			if err != nil || next == "" {
				return err
			}
			s.localAddress = next
			if s.Address == "" {
				return errAddressChanged
			}
			s.Engine.NodesOnLoopback = net.ParseIP(next).IsLoopback()
		}
	}
}
