package mtls

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// lastConnection is what a server remembers about a caller.
type lastConnection struct {
	seen    time.Time
	refused bool
}

// Report returns who is connected, or was connected within [api.CallerRetention].
// The report names the service, but not the instance.
func (s *Server) Report() api.ListenerReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.open {
		s.remember(c, false)
	}

	period := min(max(time.Since(s.since), time.Second), api.CallerRetention)
	report := api.ListenerReport{
		Service: s.id.name,
		Period:  registry.Duration(period.Round(time.Second)),
	}
	for caller, last := range s.callers {
		if age := time.Since(last.seen).Round(time.Second); age <= api.CallerRetention {
			caller.Age = registry.Duration(age)
			caller.Refused = last.refused
			report.Callers = append(report.Callers, caller)
		} else {
			delete(s.callers, caller)
		}
	}
	return report
}

// remember records that the caller of a connection was seen now. If there are too many callers, it
// forgets the one that was seen least recently. It reports whether the caller is new, or was treated
// differently before. s.mu must be held.
func (s *Server) remember(c *Incoming, refused bool) (isNews bool) {
	caller, ok := c.caller()
	if !ok {
		return false
	}
	before, isKnown := s.callers[caller]
	s.callers[caller] = lastConnection{seen: time.Now(), refused: refused}
	if len(s.callers) > api.MaxCallers {
		byLastSeen := func(a, b api.SeenCaller) int { return s.callers[a].seen.Compare(s.callers[b].seen) }
		oldest := slices.MinFunc(slices.Collect(maps.Keys(s.callers)), byLastSeen)
		s.since = s.callers[oldest].seen
		delete(s.callers, oldest)
	}
	return !isKnown || before.refused != refused
}

// caller returns the caller as a report names it, or false if reports leave it out.
func (c *Incoming) caller() (_ api.SeenCaller, ok bool) {
	if c.peer.Name != "" {
		return api.SeenCaller{Name: c.peer.Name}, c.peer.Name != auth.NodeName
	}
	address, err := netip.ParseAddrPort(c.raw.RemoteAddr().String())
	ip := address.Addr().Unmap().WithZone("")
	return api.SeenCaller{Address: ip.String()}, err == nil
}
