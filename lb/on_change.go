package lb

import (
	"time"
)

// Event describes a change in what a balancer does.
type Event struct {
	Kind     EventKind
	Service  string
	Instance string // ID; empty if the event concerns the whole service
	Reason   string // suitable for logs and metric labels
	At       time.Time
	For      time.Duration // how long the change lasts; 0 if unknown
	Cause    error         // the last failure of an instance that was ejected or whose breaker opened; nil if unknown
}

// EventKind is the kind of an [Event].
type EventKind string

// The kinds of events.
const (
	EventEjected    EventKind = "ejected"     // an instance was ejected
	EventReturned   EventKind = "returned"    // the ejection of an instance ended
	EventBreaker    EventKind = "breaker"     // a circuit breaker changed its state; Reason is the new state
	EventPanicBegan EventKind = "panic began" // too few instances were left, so ejections are ignored
	EventPanicEnded EventKind = "panic ended" // ejections have an effect again
)

func (s *Service) addEvent(se *session, e Event) {
	e.Service, e.At = s.name, time.Now()
	se.events = append(se.events, e)
}
