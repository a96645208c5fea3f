package fsm

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/diskclaim"
)

func TestWhichCommandsMayUseTheReserve(t *testing.T) {
	m := newMachine()
	split := registry.Policy{Service: "split", Split: registry.Split{"1": 50, "2": 50}}
	mustApply(t, m, entryOf(1, writeOf(registerOp("shop", "runs", "1"), registerOp("shop", "gone", "1"))))
	mustApply(t, m, entryOf(2, writeOf(operation.Deregister{Service: "shop", ID: "gone"})))
	mustApply(t, m, entryOf(3, writeOf(registerOp("split", "a", "1"), registerOp("split", "b", "2"))))
	mustApply(t, m, entryOf(4, PolicyChange{Policy: split}))
	leased := registerOp("shop", "leased", "1")
	leased.Instance.Lease = &registry.Lease{TTL: registry.Duration(time.Minute)}
	leased.Instance = leased.Instance.Normalize()
	mustApply(t, m, entryOf(5, writeOf(leased)))

	again := registerOp("shop", "forgotten", "1")
	again.Reregister = true
	deregister := operation.Deregister{Service: "shop", ID: "runs"}
	lease := operation.LeaseName{Service: "shop", ID: "runs"}
	decision := func(op operation.Operation) Write { return Write{Term: 1, Operations: []operation.Operation{op}} }
	stop := registry.Policy{Service: "split", Split: registry.Split{"2": 0}}
	for want, commands := range map[diskclaim.Urgency]map[string]Command{
		diskclaim.NotUrgent: {
			"a new instance":              writeOf(registerOp("shop", "new", "1")),
			"a static instance again":     writeOf(registerOp("shop", "runs", "1")),
			"a batch with a new one":      writeOf(deregister, registerOp("shop", "new", "1")),
			"a large registration":        writeOf(registerOp("shop", "runs", strings.Repeat("x", smallRegistration))),
			"a policy without a split":    PolicyChange{Policy: registry.Policy{Service: "shop"}},
			"a policy with its old split": PolicyChange{Policy: split},
			"a part of a restore":         restoreStep{id: "r", kind: stepChunk},
		},
		diskclaim.UrgentRequest: {
			"a deregistration":            writeOf(deregister),
			"a health report":             writeOf(operation.ReportHealth{Service: "shop", ID: "runs"}),
			"a maintenance":               writeOf(operation.SetMaintenance{Service: "shop", ID: "runs"}),
			"the maintenance of a host":   HostMaintenanceChange{Host: "10.0.0.1", Enabled: true},
			"a restart":                   writeOf(registerOp("shop", "runs", "2")),
			"a restart with a lease":      writeOf(leased),
			"a restart after the removal": writeOf(registerOp("shop", "gone", "1")),
			"a removed process that runs": writeOf(again),
		},
		diskclaim.UrgentDecision: {
			"an expiry":            decision(operation.ExpireLease{LeaseName: lease}),
			"a revival":            decision(operation.ReviveLease{LeaseName: lease}),
			"a removal":            decision(operation.DeregisterExpired{LeaseName: lease}),
			"a result of a check":  decision(operation.UpdateCheck{Service: "shop", ID: "runs"}),
			"a verdict":            DecideRollout{Service: "shop", State: registry.RolloutRolledBack},
			"an abort":             RolloutChange{Service: "shop", Version: "2", Action: api.RolloutAbort},
			"a stopped version":    PolicyChange{Policy: stop},
			"a deleted split":      PolicyChange{Policy: registry.Policy{Service: "split"}, Delete: true},
			"the end of a restore": restoreStep{id: "r", kind: stepSettle},
		},
	} {
		for name, command := range commands {
			if got := m.ReserveClaim(command.Encode()).Urgency; got != want {
				t.Errorf("%s has urgency %d, want %d", name, got, want)
			}
		}
	}

	if got := m.ReserveClaim(writeOf(deregister).Encode()).Service; got != "shop" {
		t.Errorf("a deregistration claims for the service %q, want shop", got)
	}
	host := m.ReserveClaim(HostMaintenanceChange{Host: "10.0.0.1", Enabled: true}.Encode())
	if want := uint64(3 * changeBytes); host.Added < want {
		t.Errorf("the maintenance of three instances claims %d bytes, want at least %d", host.Added, want)
	}
}
