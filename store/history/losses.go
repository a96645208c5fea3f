package history

import "github.com/musterhq/muster/internal/registry/sitecopy"

// Loss is the latest crash, failed start or removal of a dead instance in a service, or the restore
// of an instance that may be dead. Copies from other sites take no part.
type Loss struct {
	*Transition // Do not change it.

	// IsSettled means that an instance of the service has since become healthy or left on purpose. So
	// for a service without instances, it tells a shutdown from a failure.
	IsSettled bool
}

// IsRestore reports whether a restore has made the instance healthy, without a sign of life.
func (l Loss) IsRestore() bool { return l.Transition != nil && l.isRevivedByRestore() }

func (t *Transition) isRevivedByRestore() bool {
	return t.Cause.Code == CauseRestored && t.From != t.To && t.To == ConditionHealthy
}

// losses has the loss of each service that has one in the history.
type losses map[string]Loss

func (l losses) add(r Record) {
	t, ok := r.(*Transition)
	if !ok || sitecopy.Site(t.ID) != "" {
		return
	}
	hasLeftOrRecovered := t.From != t.To && (t.To == ConditionAbsent || t.To == ConditionHealthy)
	switch latest, hasLoss := l[t.Service]; {
	case t.isLoss(), t.isRevivedByRestore():
		l[t.Service] = Loss{Transition: t}
	case hasLoss && latest.IsRestore() && latest.Index == t.Index: // It belongs to the same restore.
	case hasLoss && hasLeftOrRecovered:
		l[latest.Service] = Loss{Transition: latest.Transition, IsSettled: true}
	}
}

func (l losses) remove(r Record) {
	if t, ok := r.(*Transition); ok && l[t.Service].Transition == t {
		delete(l, t.Service)
	}
}

// isLoss reports whether a process has crashed or failed to start, or the registry has removed a
// dead instance. A process that exits with status 0 has finished its work.
func (t *Transition) isLoss() bool {
	hasCrashed := t.Cause.Exit != nil && t.Cause.Exit.Failed()
	return t.To == ConditionAbsent && (hasCrashed || t.Cause.Code == CauseLeaseReaped)
}

// Losses returns the losses that a function selects, by service. They can be newer than the history
// of a reader.
func (x *Index) Losses(selects func(Loss) bool) map[string]Loss {
	x.mu.Lock()
	defer x.mu.Unlock()
	selected := map[string]Loss{}
	for service, loss := range x.losses {
		if selects(loss) {
			selected[service] = loss
		}
	}
	return selected
}
