package cluster

import "log/slog"

// Status says where a chosen service is served.
type Status struct {
	Service string // or a prefix that matches no service
	State   State
	Local   int // healthy instances here, without the copies from other sites
	Remote  int // instances that a failover copies, or would copy
}

// State is the situation of a service at both sites.
type State int

// The states.
const (
	Unknown     State = iota // The other site's instances can't be read.
	CanFailOver              // It is served here, and the other site has instances too.
	NoFallback               // It is served here, and the other site has no instance.
	Refused                  // The other site has instances, but none can be copied.
	Copied                   // It is served from the other site.
	Down                     // Neither site has a healthy instance.
)

// stateOf takes the numbers of local instances, of possible copies, and of refused ones.
func stateOf(local, copies, refused int) State {
	switch {
	case copies > 0 && local > 0:
		return CanFailOver
	case copies > 0:
		return Copied
	case refused > 0:
		return Refused
	case local > 0:
		return NoFallback
	default:
		return Down
	}
}

// statusLog logs each change of a service's state.
type statusLog struct {
	log    *slog.Logger
	before map[string]State
}

func (l *statusLog) report(statuses []Status) {
	now := map[string]State{}
	for _, s := range statuses {
		now[s.Service] = s.State
		l.logChange(l.before[s.Service], s)
	}
	for name, before := range l.before {
		if _, remains := now[name]; !remains && before != Unknown {
			l.logChange(before, Status{Service: name, State: Down})
		}
	}
	l.before = now
}

func (l *statusLog) logChange(before State, s Status) {
	if s.State == before || s.State == Unknown { // The loop logs why the source fails.
		return
	}
	log := l.log.With("service", s.Service, "local", s.Local, "remote", s.Remote)
	switch {
	case s.State == Copied && before == CanFailOver:
		log.Warn("service failed over to the remote site")
	case s.State == Copied:
		log.Info("service has no healthy local instances; using the remote site")
	case s.State == CanFailOver && before == Copied:
		log.Info("service failed back to the local site")
	case s.State == CanFailOver:
		log.Info("service has healthy local instances and can fail over to the remote site")
	case s.State == NoFallback:
		log.Warn("service cannot fail over: no instances are available at the remote site")
	case s.State == Refused:
		log.Warn("service cannot fail over: none of its remote instances can be registered locally")
	case s.State == Down:
		log.Warn("service has no healthy instances at either site")
	}
}
