package history

import (
	"time"

	"github.com/musterhq/muster/internal/registry/sitecopy"
)

// losses has, by service, the latest transition in which an instance was lost; see [Index.Losses].
type losses map[string]*Transition

func (l losses) add(r Record) {
	t, ok := r.(*Transition)
	if !ok || sitecopy.Site(t.ID) != "" {
		return
	}
	hasLeftOrRecovered := t.From != t.To && (t.To == ConditionAbsent || t.To == ConditionHealthy)
	switch {
	case t.isLoss():
		l[t.Service] = t
	case hasLeftOrRecovered:
		delete(l, t.Service)
	}
}

func (l losses) remove(r Record) {
	if t, ok := r.(*Transition); ok && l[t.Service] == t {
		delete(l, t.Service)
	}
}

// isLoss reports whether a process has crashed or failed to start, or the registry has removed a
// dead instance. A process that exits with status 0 has finished its work.
func (t *Transition) isLoss() bool {
	hasCrashed := t.Cause.Exit != nil && t.Cause.Exit.Failed()
	return t.To == ConditionAbsent && (hasCrashed || t.Cause.Code == CauseLeaseReaped)
}

// Losses returns, by service, the latest crash, failed start or removal of a dead instance after a
// time. It omits a service in which an instance has since become healthy or left on purpose. So for
// a service without instances, it tells a failure from a shutdown. Copies from other sites take no
// part. Do not change the transitions.
func (x *Index) Losses(after time.Time) map[string]*Transition {
	x.mu.Lock()
	defer x.mu.Unlock()
	recent := map[string]*Transition{}
	for service, t := range x.losses {
		if t.Time > after.UnixNano() {
			recent[service] = t
		}
	}
	return recent
}
