package fsm

import (
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// shortText is the length in bytes up to which even a full registry accepts the output of a
	// check or the reason of a maintenance.
	shortText = 128

	// Longer texts are accepted until the registry exceeds its capacity by 1/textReserveDivisor. So
	// they still fit after registrations have filled the registry.
	textReserveDivisor = 4
)

// SetCapacity sets the size in bytes at which the registry is full while this node leads; see
// [catalog.State.Size]. 0 means no limit. Call it before Raft starts.
func (m *Machine) SetCapacity(bytes int) { m.capacity = bytes }

// CapacityRefusals returns how often [Machine.CheckCapacity] has refused a command.
func (m *Machine) CapacityRefusals() uint64 { return m.refusals.Load() }

// CheckCapacity returns an error if the registry is full and a valid command would make it larger.
// The leader calls it before the command enters the log. So nodes with less memory still apply the
// same writes. Writes that are already in flight can exceed the capacity a little.
func (m *Machine) CheckCapacity(command Command) error {
	if m.capacity == 0 {
		return nil
	}
	state := m.catalog.State()
	switch command := command.(type) {
	case Write:
		for n, op := range command.Operations {
			if advice := m.exceeds(state, op); advice != "" {
				return operation.ErrorAt(n, command.Operations, m.refuseAsFull(state, advice))
			}
		}
	case PolicyChange:
		if !command.Delete {
			return m.checkRoomForPolicy(state, command.Policy.Service)
		}
	case HostMaintenanceChange:
		if advice := m.textExceeds(state, command.Reason); command.Enabled && advice != "" {
			return m.refuseAsFull(state, advice)
		}
	case restoreStep:
		// The chunks need a limit, because each node has them in memory beside the old and the new
		// state. The backup of a full registry still fits, because a backup has fewer bytes than
		// [catalog.State.Size] estimates.
		if command.kind == stepChunk && command.number >= uint64(m.capacity/maxChunkSize) {
			m.refusals.Add(1)
			return fmt.Errorf("%w (limit=state): snapshot exceeds the registry capacity of %s; "+
				"increase the memory on every node",
				registry.ErrInvalid, humanize.IBytes(uint64(m.capacity)))
		}
	}
	return nil
}

func (m *Machine) checkRoomForPolicy(state *catalog.State, service string) error {
	if state.Size() < m.capacity || state.Policy(service) != nil { // Only a new policy increases the size.
		return nil
	}
	return m.refuseAsFull(state, "delete unused policies or instances, or increase the memory on every node")
}

func (m *Machine) refuseAsFull(state *catalog.State, advice string) error {
	m.refusals.Add(1)
	return fmt.Errorf("%w (limit=state): the registry is full (%s of %s used); %s",
		fault.ErrOverloaded, humanize.IBytes(uint64(state.Size())), humanize.IBytes(uint64(m.capacity)), advice)
}

// exceeds returns what a client can do if there is no room for an operation, or "".
func (m *Machine) exceeds(state *catalog.State, op operation.Operation) (advice string) {
	switch op := op.(type) {
	case operation.Register:
		if state.Size() >= m.capacity && state.Grows(&op.Instance) {
			return "deregister instances, or increase the memory on every node"
		}
		return m.textExceeds(state, op.Report.Output)
	case operation.ReportHealth:
		return m.textExceeds(state, op.Report.Output)
	case operation.SetMaintenance:
		return m.textExceeds(state, op.Maintenance.Reason)
	}
	return ""
}

// textExceeds is like [Machine.exceeds] for an output or a reason.
func (m *Machine) textExceeds(state *catalog.State, text string) (advice string) {
	limit := m.capacity + m.capacity/textReserveDivisor
	if len(text) > shortText && state.Size() >= limit {
		return fmt.Sprintf("shorten the check output or maintenance reason to at most %d bytes", shortText)
	}
	return ""
}
