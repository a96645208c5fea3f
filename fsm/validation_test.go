package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

func TestCheckCommandRefusesWhatTheStateCannotStore(t *testing.T) {
	op, huge := registerOp("a", "1", "1"), strings.Repeat("a", maxRecordSize)
	one := []operation.Operation{op}
	var tooMany Write
	for n := range api.MaxOperations + 1 {
		tooMany.Operations = append(tooMany.Operations, registerOp("a", fmt.Sprint(n), "1"))
	}
	commit := func(by codec.Client) []byte { return restoreStep{id: "r", kind: stepCommit, by: by}.Encode() }
	escaped, lease := strings.Repeat("<", 256), operation.LeaseName{Service: "a", ID: "1"}
	for name, command := range map[string][]byte{
		"no operation":        writeOf().Encode(),
		"too many operations": tooMany.Encode(),
		"a repeated target":   writeOf(op, op).Encode(),
		"a long key":          Write{Key: huge, Operations: one}.Encode(),
		"a long client":       Write{By: codec.Client{Name: huge}, Operations: one}.Encode(),
		"a control character": Write{By: codec.Client{Address: "\x1b[2J"}, Operations: one}.Encode(),
		"a long token ID":     Write{By: codec.Client{TokenID: huge}, Operations: one}.Encode(),
		"a node that is not UTF-8": writeOf(
			operation.ExpireLease{LeaseName: lease, Cause: operation.Cause{SeenBy: []string{"\x80"}}}).Encode(),
		"an impossible exit": writeOf(
			operation.Deregister{Service: "a", ID: "1", Exit: &registry.Exit{Status: 256}}).Encode(),
		"an unknown verdict": DecideRollout{
			Service: "a", State: registry.RolloutPromoted, Reason: registry.RolloutReason{Code: "it failed"},
		}.Encode(),
		"a restore by a client that is not UTF-8": commit(codec.Client{UserAgent: "\x80"}),
		"a header after the command": codec.Append(writeOf(op).Encode(),
			(&logEntry{proposedAt: 1}).header),
		"a header before the command": append(codec.Append(nil, (&logEntry{proposedAt: 1}).header),
			writeOf(op).Encode()...),
	} {
		if _, _, err := newMachine().CheckCommand(command); err == nil {
			t.Errorf("%s is accepted, want an error", name)
		}
	}
	// These are the longest strings of package node.
	by := codec.Client{
		Address: strings.Repeat("f", 64), UserAgent: escaped[:100], Name: escaped[:100], TokenID: huge[:16],
	}
	key := huge[:api.MaxIdempotencyKey] + " of token " + huge[:registry.MaxNameBytes]
	for _, command := range [][]byte{commit(by), Write{Key: key, By: by, Operations: one}.Encode()} {
		if _, _, err := newMachine().CheckCommand(command); err != nil {
			t.Errorf("a command of a real client is refused: %v", err)
		}
	}
}

func TestCheckCommandStopsDecodingALongList(t *testing.T) {
	op := registerOp("a", "1", "1")
	op.Instance.Checks = make([]registry.Check, 70_000) // two bytes each
	if _, _, err := newMachine().CheckCommand(writeOf(op).Encode()); !errors.Is(err, codec.ErrCorrupt) {
		t.Errorf("got %v, want an error of the decoder", err)
	}
}

// storedInstance returns an instance with a check as the state has it.
func storedInstance() *registry.Instance {
	i, _ := registry.Revision{Index: 1, Time: 1}.Register(nil, sample.Checked())
	return i
}

func TestRestoreRefusesInvalidRecords(t *testing.T) {
	type retained = catalog.RetainedMaintenance
	for field, edit := range map[string]func(*registry.Instance, *retained){
		"checks[0].interval": func(i *registry.Instance, _ *retained) { i.Checks[0].Interval = 0 },
		"status":             func(i *registry.Instance, _ *retained) { i.Status = "fine" },
		"output":             func(i *registry.Instance, _ *retained) { i.Checks[0].Output = "\x80" },
		"reason: is 5000": func(i *registry.Instance, _ *retained) {
			i.Maintenance.Reason = strings.Repeat("a", 5000)
		},
		"status_since":   func(i *registry.Instance, _ *retained) { i.StatusSince = math.MaxInt64 },
		"expired":        func(i *registry.Instance, _ *retained) { i.Expired = true },
		"reason: is not": func(_ *registry.Instance, m *retained) { m.Reason = "\x80" },
		"until":          func(_ *registry.Instance, m *retained) { m.Until = math.MinInt64 },
	} {
		i, m := storedInstance(), &retained{Service: "a", ID: "1"}
		edit(i, m)
		backup := backupOf(t, NewMachine(stateWith([]*registry.Instance{i}, []*retained{m}), newMachine().clusterID))
		_, inspected := Inspect(bytes.NewReader(backup))
		for _, err := range []error{inspected, apply(t, newMachine(), 1, stepsOf("r", backup, maxChunkSize)...).err} {
			if err == nil || !strings.Contains(err.Error(), field) {
				t.Errorf("got %v, want an error about %s", err, field)
			}
		}
	}
}

func TestRestoreDropsRetainedMaintenanceOfRegisteredInstance(t *testing.T) {
	i, m := storedInstance(), newMachine()
	i.Maintenance.Enabled = true
	state := stateWith([]*registry.Instance{i},
		[]*catalog.RetainedMaintenance{{Service: i.Service, ID: i.ID, Until: 1 << 40}})
	if err := apply(t, m, 1,
		stepsOf("r", backupOf(t, NewMachine(state, m.clusterID)), maxChunkSize)...).err; err != nil {
		t.Fatal(err)
	}
	mustApply(t, m, entryOf(9, writeOf(operation.Deregister{Service: i.Service, ID: i.ID})))
	wantConsistent(t, m)
}
