package fsm

import (
	"maps"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/diskclaim"
)

// Estimates of the disk space that a command needs. They are generous, because bbolt fills its
// pages only by half.
const (
	// commandCopies is the factor for the bytes of a command, which is stored in the log and in the
	// state.
	commandCopies = 4

	// changeBytes is what each changed instance or policy adds to the history and to the results of
	// idempotent writes, besides the record itself.
	changeBytes = 1 << 10

	// copiedPageBytes is what a checkpoint copies for each changed record: its leaf and a branch.
	copiedPageBytes = 8 << 10
)

// smallRegistration is the size in bytes up to which a registration can be urgent although it makes
// the registry larger.
const smallRegistration = 4 << 10

// ReserveClaim says whether an encoded command may use the reserve of a full disk, and how much of
// it. A command is urgent if it takes instances or versions out of service, or brings them back.
// The leader calls ReserveClaim before the command enters the log, so the rule is not part of the
// replicated state.
func (m *Machine) ReserveClaim(data []byte) diskclaim.Claim {
	var e logEntry
	if m.decoders.fields(data, &e) != nil || len(e.commands) != 1 {
		return diskclaim.Claim{}
	}
	state := m.catalog.State()
	urgency := m.urgency(state, e.commands[0], len(data))
	if urgency == diskclaim.NotUrgent {
		return diskclaim.Claim{}
	}
	records, recordBytes := changedRecords(state, e.commands[0])
	var service string
	if w, ok := e.commands[0].(Write); ok && len(w.Operations) > 0 {
		service, _ = w.Operations[0].Target()
	}
	return diskclaim.Claim{
		Urgency: urgency,
		Service: strings.Clone(service), // A substring would keep the whole command in memory.
		Added:   uint64(commandCopies*len(data) + changeBytes*records + 2*recordBytes),
		Copied:  uint64(copiedPageBytes * records),
		State:   uint64(state.Size()),
	}
}

func (m *Machine) urgency(state *catalog.State, command Command, size int) diskclaim.Urgency {
	switch command := command.(type) {
	case Write:
		return m.urgencyOfWrite(state, command, size)
	case HostMaintenanceChange:
		return diskclaim.UrgentRequest
	case DecideRollout, RolloutChange:
		return diskclaim.UrgentDecision
	case PolicyChange:
		var split registry.Split
		if old := state.Policy(command.Policy.Service); old != nil {
			split = old.Split
		}
		if !maps.Equal(split, command.Policy.Split) {
			return diskclaim.UrgentDecision
		}
	case restoreStep:
		if command.kind == stepSettle { // No lease expires until then.
			return diskclaim.UrgentDecision
		}
	}
	return diskclaim.NotUrgent
}

// urgencyOfWrite relies on the fact that all operations but a registration change the health of an
// existing instance or remove it.
func (m *Machine) urgencyOfWrite(state *catalog.State, w Write, size int) diskclaim.Urgency {
	isSmall := size <= smallRegistration*len(w.Operations)
	for _, op := range w.Operations {
		register, registers := op.(operation.Register)
		if !registers {
			continue
		}
		fits := isSmall || !state.Grows(&register.Instance)
		if !fits || !m.returns(state, register) {
			return diskclaim.NotUrgent
		}
	}
	if w.Term != 0 {
		return diskclaim.UrgentDecision
	}
	return diskclaim.UrgentRequest
}

// returns reports whether a registration brings back an instance that is or was registered. A full
// disk lets a process deregister and lets its lease expire, so it must also let the process return.
// Otherwise each restart would take an instance out for good.
func (m *Machine) returns(state *catalog.State, r operation.Register) bool {
	service, id := r.Target()
	old, err := state.Instance(service, id)
	if err != nil {
		return r.Reregister || len(m.History(service, id, state.Index())) > 0
	}

	// An unchanged registration matters only if it can renew a lease or set the status of a check.
	isStatic := old.Lease == nil && len(old.Checks) == 0
	return !isStatic || !old.SameRegistration(&r.Instance)
}

// changedRecords returns how many records an urgent command changes at most, and the bytes of those
// that its result contains.
func changedRecords(state *catalog.State, command Command) (records, bytes int) {
	switch command := command.(type) {
	case Write:
		for _, op := range command.Operations {
			records += 1 + state.IndirectChanges(op)
			bytes += state.RecordSize(op.Target())
		}
		return records, bytes
	case HostMaintenanceChange:
		return 1 + len(state.Txn().OnMachine(command.Host)), 0
	default:
		return 1, 0
	}
}
