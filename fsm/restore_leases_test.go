package fsm

import (
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// leaseFixture is a machine that applies entries of one command version.
type leaseFixture struct {
	*testing.T
	*Machine
	version int
}

func newLeaseFixture(t *testing.T) leaseFixture { return leaseFixture{t, newMachine(), CommandVersion} }

func (f leaseFixture) commit(c Command) {
	f.Helper()
	entry := entryOf(f.Applied()+1, c)
	entry.Data = encodeEntry(f.version, time.Unix(int64(entry.Index), 0), "leader", [][]byte{c.Encode()})
	if err := mustApply(f.T, f.Machine, entry)[0].err; err != nil {
		f.Fatal(err)
	}
}

func (f leaseFixture) write(ops ...operation.Operation) { f.Helper(); f.commit(writeOf(ops...)) }

func (f leaseFixture) restore(backup []byte) {
	f.Helper()
	for _, step := range stepsOf(fmt.Sprint("r", f.Applied()), backup, 1000) {
		f.commit(step)
	}
	wantConsistent(f.T, f.Machine)
}

func (f leaseFixture) instance(service, id string) *registry.Instance {
	f.Helper()
	i, err := f.Catalog().State().Instance(service, id)
	if err != nil {
		f.Fatal(err)
	}
	return i
}

func (f leaseFixture) expire(service, id string) {
	f.write(operation.ExpireLease{Service: service, ID: id, Index: f.instance(service, id).LeaseIndex})
}

// want compares all instances with a list such as "web/a:1:healthy", where 1 is the version.
func (f leaseFixture) want(list string) {
	f.Helper()
	var got []string
	for _, i := range instancesOf(f.Machine) {
		condition := string(i.Status)
		if i.Maintenance.Enabled {
			condition = "maintenance"
		}
		if i.Service != registry.HostService {
			got = append(got, fmt.Sprintf("%s/%s:%s:%s", i.Service, i.ID, i.Version(), condition))
		}
	}
	if strings.Join(got, " ") != list {
		f.Errorf("got %s, want %s", got, list)
	}
}

func leasedOp(service, id, version string) operation.Register {
	op := registerOp(service, id, version)
	op.Instance.Lease = &registry.Lease{TTL: registry.Duration(time.Minute)}
	op.Instance.RegistrationID = "process-" + version
	return op
}

func TestRestoreKeepsInstancesWithALiveLease(t *testing.T) {
	for version, want := range map[int]string{
		1: "db/stopped:1:healthy web/dead:1:healthy web/replaced:1:healthy web/static:1:healthy web/stopped:1:healthy",
		2: "db/stopped:1:healthy web/dead:1:unhealthy web/new:2:healthy web/replaced:2:healthy web/static:1:healthy " +
			"web/stopped:1:unhealthy",
	} {
		f := newLeaseFixture(t)
		f.version = version
		f.write(leasedOp("web", "replaced", "1"), leasedOp("web", "stopped", "1"), leasedOp("web", "dead", "1"),
			registerOp("web", "static", "1"), leasedOp("db", "stopped", "1"))
		backup := backupOf(t, f.Machine)
		f.write(leasedOp("web", "replaced", "2"), leasedOp("web", "new", "2"), leasedOp("web", "new-dead", "2"),
			registerOp("web", "static", "2"), registerOp("web", "new-static", "2"),
			operation.Deregister{Service: "web", ID: "stopped"}, operation.Deregister{Service: "db", ID: "stopped"})
		f.expire("web", "dead")
		f.expire("web", "new-dead")
		f.restore(backup)
		f.want(want)
	}
}

// Otherwise its lease would restart, its callers would take it for a new process, and an old one could take it over.
func TestRestoreChangesOnlyTheModifyIndexOfALiveInstance(t *testing.T) {
	f := newLeaseFixture(t)
	f.write(leasedOp("web", "a", "1"))
	f.write(operation.SetMaintenance{Service: "web", ID: "a", Maintenance: registry.Maintenance{Enabled: true}})
	backup := backupOf(t, f.Machine)
	f.write(operation.SetMaintenance{Service: "web", ID: "a"})
	f.write(leasedOp("web", "a", "2"))
	want := *f.instance("web", "a")
	f.restore(backup)
	want.ModifyIndex = f.Applied()
	if got := *f.instance("web", "a"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestRestoredEntryDoesNotTakeThePortOfALiveInstance(t *testing.T) {
	f := newLeaseFixture(t)
	f.write(registerOp("web", "stale", "1"))
	backup := backupOf(t, f.Machine)
	f.write(leasedOp("web", "live", "2"))
	f.restore(backup)
	policy := &registry.Policy{Split: registry.Split{"2": 0}}
	isStale := eligible.Stale(policy, f.Catalog().State().Service("web").Instances())
	if !isStale(f.instance("web", "stale")) || isStale(f.instance("web", "live")) {
		t.Error("calls to version 1 would reach the process of version 2")
	}
}

func TestRestoreKeepsASplitThatStopsALiveInstance(t *testing.T) {
	for name, test := range map[string]struct {
		saved      registry.Policy
		live, want registry.Split
	}{
		"stopped":     {live: registry.Split{"2": 0}, want: registry.Split{"2": 0}},
		"left out":    {live: registry.Split{"1": 100}, want: registry.Split{"1": 100}},
		"not running": {live: registry.Split{"3": 0}},
		"gets some": {
			saved: registry.Policy{Split: registry.Split{"2": 5}},
			live:  registry.Split{"2": 50}, want: registry.Split{"2": 5},
		},
		"saved rollouts": {
			saved: registry.Policy{AutoRollout: new(registry.Duration(time.Hour))},
			live:  registry.Split{"2": 0}, want: registry.Split{"2": 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newLeaseFixture(t)
			test.saved.Service, test.saved.Retries = "web", new(3)
			f.commit(PolicyChange{Policy: test.saved.Normalize()})
			backup := backupOf(t, f.Machine)
			live := registry.Policy{Service: "web", Split: test.live, AutoRollout: new(registry.Duration)}
			f.commit(PolicyChange{Policy: live.Normalize()})
			f.write(leasedOp("web", "a", "1"), leasedOp("web", "b", "2"))
			f.restore(backup)
			got := f.Catalog().State().Policy("web")
			if !maps.Equal(got.Split, test.want) || got.RolloutDuration() > 0 || got.Retries == nil {
				t.Errorf("got %+v, want the retries of the backup and the split %s", got, test.want)
			}
		})
	}
}

func TestHeartbeatRevivesALeaseThatWasRestoredAsExpired(t *testing.T) {
	f := newLeaseFixture(t)
	f.write(leasedOp("web", "a", "1"), leasedOp("web", "b", "1"))
	backup := backupOf(t, f.Machine)
	f.write(operation.Deregister{Service: "web", ID: "b"})
	f.restore(backup)
	f.write(operation.ReviveLease{Service: "web", ID: "b", Index: f.instance("web", "b").LeaseIndex})
	f.want("web/a:1:healthy web/b:1:healthy")
}

func TestRestoreKeepsTheMaintenanceOfALiveHost(t *testing.T) {
	for _, isEnabled := range []bool{true, false} {
		f := newLeaseFixture(t)
		elsewhere := registerOp("web", "c", "1")
		elsewhere.Instance.Address = "10.0.0.2"
		set := func(enabled bool) {
			f.commit(HostMaintenanceChange{Host: "10.0.0.1", Enabled: enabled})
			f.commit(HostMaintenanceChange{Host: "10.0.0.2", Enabled: enabled})
		}
		f.write(leasedOp("web", "a", "1"), registerOp("web", "b", "1"), elsewhere)
		set(!isEnabled)
		backup := backupOf(t, f.Machine)
		set(isEnabled)
		f.restore(backup)
		if isEnabled {
			f.want("web/a:1:maintenance web/b:1:maintenance web/c:1:healthy")
		} else {
			f.want("web/a:1:healthy web/b:1:healthy web/c:1:maintenance")
		}
	}
}

func consulOp(service, id, hostAddress string, checks ...registry.Check) operation.Register {
	i := registry.Instance{Service: service, ID: consulhost.InstanceID(id, "alpha"), Address: hostAddress}
	i.Checks = checks
	i.Consul = &registry.Consul{Host: "alpha", ID: id}
	return operation.Register{Instance: i.Normalize()}
}

// Applications that use Consul's API do not register again if their TTL check is gone.
func TestRestoreKeepsInstancesWithATTLCheckAndTheirHost(t *testing.T) {
	f := newLeaseFixture(t)
	empty := backupOf(t, f.Machine)
	check := registry.Check{Name: "alive", Type: registry.CheckTTL, TTL: registry.Duration(time.Minute)}
	start := func(service, id, address string) {
		op := consulOp(service, id, address, check)
		f.write(op)
		passing := registry.Report{Status: registry.Healthy}
		f.write(operation.ReportHealth{Service: service, ID: op.Instance.ID, Check: check.Name, Report: passing})
	}
	f.write(consulOp(registry.HostService, consulhost.RecordConsulID, "10.0.0.1"), consulOp("db", "static", "10.0.0.1"))
	start("old", "moved", "10.0.0.1")
	start("web", "stopped", "10.0.0.1")
	backup := backupOf(t, f.Machine)
	f.write(operation.Deregister{Service: "old", ID: "moved:alpha"})
	f.write(operation.Deregister{Service: "web", ID: "stopped:alpha"})
	f.write(consulOp(registry.HostService, consulhost.RecordConsulID, "10.0.0.2"))
	start("web", "moved", "10.0.0.2")

	f.restore(backup)
	f.want("db/static:alpha::healthy web/moved:alpha::healthy web/stopped:alpha::unhealthy")
	for _, i := range instancesOf(f.Machine) {
		if i.Address != "10.0.0.2" {
			t.Errorf("%s has the address %s, want the one that its host has now", i.ID, i.Address)
		}
	}
	f.restore(empty)
	f.want("web/moved:alpha::healthy")
	f.instance(registry.HostService, consulhost.RecordID("alpha"))
}
