package fsm

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// Nodes of two versions apply the same log during an upgrade, and a node with another hash stops as corrupted. The hash
// depends on which records are evicted, and so on every limit and every estimate of memory. These logs exceed all
// limits, and the literals are the results of version 0.1.
//
// If a result differs, change the code and not the literal. A new rule needs a new [CommandVersion], and applies only
// to the entries after the cluster has begun to use that version. The logs use no constant of the product.
func TestFixedLogsHaveTheHashesOfTheFirstRelease(t *testing.T) {
	for _, test := range []struct {
		name      string
		write     func(*fixedLog)
		log, want string
	}{
		{"conditions", fillConditions, "33a254ef75a8007e", "0687bd8bd0559e2f"},
		{"policies", fillPolicyChanges, "3a78bd1c02f784ea", "5aad7a4b0cfdefee"},
		{"updates", fillUpdates, "69999e052ed6eabb", "e3cd3e7a66b3525d"},
		{"failed starts", fillFailedStarts, "66112ebebdaf0093", "62e2f8e4d97217a2"},
		{"rollouts", fillRollouts, "db31b1e977836c41", "66014697625451e0"},
		{"incidents", fillIncidents, "b4f5a2419507c084", "26efd837713d8bb2"},
		{"failovers", fillFailovers, "967fa530fc7c56fd", "9bed9d6cf66794ac"},
		{"cluster changes", fillClusterChanges, "2da7c72b3d0ed52f", "1bb66d8fdba644a1"},
		{"idempotency keys", fillIdempotencyKeys, "dc6a00731d5c1d0e", "5893613a233aef13"},
		{"retained maintenances", fillMaintenances, "2055495acad5fe59", "f935b52bf2d60beb"},
		{"limits of one instance", exceedInstanceLimits, "95760adc1f01aed5", "a438170c2e572fec"},
		{"stopped versions", replaceVersions, "4bd7f081587d447e", "3b89c4d791e50555"},
		{"rules that version 2 changed", useRulesOfVersion1, "7cdf6e30b96fafc1", "18ffcb7a3cec19eb"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			l := &fixedLog{T: t, machine: newMachine()}
			test.write(l)
			if got := fmt.Sprintf("%x", l.entries[:8]); got != test.log {
				t.Errorf("the log has the hash %s, want %s; its commands or their encoding have changed", got, test.log)
			}
			if got := fmt.Sprintf("%x", l.states[:8]); got != test.want {
				t.Errorf("the states have the hash %s, want %s", got, test.want)
			}
		})
	}
}

// fixedLog applies commands. An entry's time is its index in seconds.
type fixedLog struct {
	*testing.T
	machine *Machine
	index   uint64

	// Chained hashes of all entries, and of the state after each. So a record that is evicted one entry later counts.
	entries, states [sha256.Size]byte
}

const day = 24 * 60 * 60

func (l *fixedLog) apply(command Command) {
	l.Helper()
	l.index++
	entry := entryOf(l.index, command)
	if err := mustApply(l, l.machine, entry)[0].err; err != nil {
		l.Fatalf("entry %d: %v", l.index, err)
	}
	hash := l.machine.State().Hash()
	l.entries = sha256.Sum256(append(l.entries[:], entry.Data...))
	l.states = sha256.Sum256(append(l.states[:], hash[:]...))
}

func (l *fixedLog) write(ops ...operation.Operation) {
	l.Helper()
	l.apply(Write{By: fixedClient(int(l.index)), Operations: ops})
}

// wantEvicted checks that a log is long enough: the history must have lost its first record of a type.
func wantEvicted[R history.Record](l *fixedLog, firstIndex uint64) {
	l.Helper()
	for _, r := range l.machine.State().History().Since(0) {
		if _, ok := r.(R); ok && r.Head().Index <= firstIndex {
			l.Errorf("the history still has the %T of entry %d, want that it is evicted", r, r.Head().Index)
		}
	}
}

// padded returns a name for n, with a length that varies up to a limit.
func padded(n, limit int) string { return fmt.Sprint("n", n, strings.Repeat("x", n*7%limit)) }

func fixedClient(n int) codec.Client {
	return codec.Client{Address: "10.0.0.9", UserAgent: padded(n, 200), Name: "ci", TokenID: fmt.Sprintf("%016d", n%3)}
}

func fixedInstance(service, id, version string) registry.Instance {
	return registry.Instance{
		Service: service, ID: id, Address: "10.0.0.1", Port: 80, Weight: 100, Status: registry.Healthy,
		Metadata: map[string]string{"version": version},
	}
}

func fixedRegister(service, id, version string) operation.Register {
	return operation.Register{Instance: fixedInstance(service, id, version)}
}

// The registry grows and shrinks, and the limit with it.
func fillConditions(l *fixedLog) {
	const instances = 2500
	for n := range instances {
		id := padded(n, 50)
		i := fixedInstance(fmt.Sprint("s", n%50), id, padded(n, 150))
		i.Lease = &registry.Lease{TTL: 1e9}
		l.write(operation.Register{Instance: i})
		l.write(operation.ExpireLease{
			Service: i.Service, ID: id, Index: l.index, Cause: operation.Cause{SeenBy: []string{"n1", "n2"}},
		})
		l.write(operation.SetMaintenance{
			Service: i.Service, ID: id, Maintenance: registry.Maintenance{Enabled: true, Reason: padded(n, 300)},
		})
		l.write(operation.SetMaintenance{Service: i.Service, ID: id})
	}
	for n := range instances / 2 {
		exit := &registry.Exit{Signal: "SIGKILL"}
		l.write(operation.Deregister{Service: fmt.Sprint("s", n%50), ID: padded(n, 50), Exit: exit})
	}
	wantEvicted[*history.Transition](l, 1)
}

func fillPolicyChanges(l *fixedLog) {
	for n := range 2500 {
		p := registry.Policy{Service: fmt.Sprint("s", n%200), PinHeader: padded(n, 60), Access: &registry.Access{}}
		for caller := range n % 19 {
			p.Access.Allow = append(p.Access.Allow, padded(n+caller, 100))
		}
		l.apply(PolicyChange{By: fixedClient(n), Policy: p})
	}
	wantEvicted[*history.PolicyChange](l, 1)
}

func fillUpdates(l *fixedLog) {
	const instances = 200
	for n := range instances * 9 {
		i := fixedInstance("s", fmt.Sprint(n%instances), "1")
		for key := range n % 11 {
			i.Metadata[fmt.Sprint(key)] = padded(n, 60)
		}
		l.write(operation.Register{Instance: i})
	}
	if h := l.machine.State().History(); h.Len() > instances*8 {
		l.Errorf("the history has %d records, want that updates are evicted", h.Len())
	}
}

func fillFailedStarts(l *fixedLog) {
	for n := range 600 {
		start := history.FailedStart{Service: "s", ID: padded(n, 100), Version: "1", Exit: registry.Exit{Status: 1}}
		l.apply(RecordFailedStart{By: fixedClient(n), Start: start})
	}
	wantEvicted[*history.Transition](l, 1)
}

// busyService returns a service that has most records, so that those of the others are protected for a time. That time
// passes while n grows to count.
func (l *fixedLog) busyService(n, count int) string {
	l.index += uint64(20 * day / count)
	if n%10 == 0 {
		return fmt.Sprint("quiet", n%7)
	}
	return "busy"
}

func fillRollouts(l *fixedLog) {
	const count = 1800
	enabled := map[string]bool{}
	for n := range count {
		service, version := l.busyService(n, count), padded(n, 100)
		if !enabled[service] {
			enabled[service] = true
			l.write(fixedRegister(service, "baseline", "0"))
			l.apply(PolicyChange{Policy: registry.Policy{Service: service, AutoRollout: new(registry.Duration(60e9))}})
		}
		l.write(fixedRegister(service, fmt.Sprint(n%150), version))
		if n%2 == 0 { // The next version supersedes the others.
			l.apply(RolloutChange{By: fixedClient(n), Service: service, Version: version, Action: api.RolloutPromote})
		}
	}
	wantEvicted[*history.RolloutChange](l, 20*day/count+3)
}

// A policy forgets old versions that no longer run.
func replaceVersions(l *fixedLog) {
	const count = 40
	l.apply(PolicyChange{Policy: registry.Policy{Service: "s", AutoRollout: new(registry.Duration(60e9))}})
	for n := range count {
		l.write(fixedRegister("s", "i", fmt.Sprint(n)))
	}
	if kept := len(l.machine.State().Registry.Policy("s").Rollouts); kept >= count {
		l.Errorf("%d rollouts are kept, want that some are evicted", kept)
	}
}

func useRulesOfVersion1(l *fixedLog) {
	setDuration := func(service string, d registry.Duration) {
		l.apply(PolicyChange{Policy: registry.Policy{Service: service, AutoRollout: &d}})
	}
	atPort := func(id, version string, port int) operation.Register {
		op := fixedRegister("invalid", id, version)
		op.Instance.Port = port
		return op
	}
	setDuration("invalid", 60e9)
	l.write(atPort("a", "", 1))
	l.write(atPort("b", strings.Repeat("x", 129), 2))
	l.write(atPort("c", "2", 3))                               // It has a baseline.
	l.write(operation.Deregister{Service: "invalid", ID: "a"}) // This lifts the cap.

	setDuration("stale", 60e9)
	l.write(fixedRegister("stale", "a", "1"))
	l.write(fixedRegister("stale", "b", "2")) // It has a baseline, although that is at the same port.
	l.apply(RolloutChange{Service: "stale", Version: "2", Action: api.RolloutAbort})
	for _, step := range stepsOf("r", backupOf(l, l.machine), 1<<16) {
		l.apply(step)
	}

	setDuration("stale", 60e9)
	l.write(fixedRegister("stale", "c", "3")) // The grace period of the restore does not accept it.
	l.apply(RolloutChange{Service: "stale", Version: "3", Action: api.RolloutAbort})
	setDuration("stale", 0)
}

func fillIncidents(l *fixedLog) {
	const count = 1500
	for n := range count {
		open := history.Incident{Service: l.busyService(n, count), Begin: int64(n + 1), Result: "5xx", Version: "1"}
		for instance := range n % 9 {
			open.Instances = append(open.Instances, padded(n+instance, 120))
		}
		ended := open
		ended.Ended = true
		l.apply(RecordIncidents{Incidents: []history.Incident{open, ended}})
	}
	wantEvicted[*history.IncidentChange](l, 20*day/count+1)
}

func fillFailovers(l *fixedLog) {
	const count = 600
	for n := range count {
		service := l.busyService(n, count)
		var begin, end []operation.Operation
		for site := range 1 + n%7 {
			id := fmt.Sprintf("cluster:%s:x-0123abcd", padded(n+site, 50))
			begin = append(begin, fixedRegister(service, id, "1"))
			end = append(end, operation.Deregister{Service: service, ID: id})
		}
		l.write(begin...)
		l.write(end...)
	}
	wantEvicted[*history.Failover](l, 20*day/count+1)
}

func fillClusterChanges(l *fixedLog) {
	for n := range 900 {
		l.apply(RecordNodeStart{Start: history.NodeStart{Node: padded(n, 60), Version: "0.1.0", At: int64(n)}})
	}
	wantEvicted[*history.ClusterChange](l, 1)
}

func fillIdempotencyKeys(l *fixedLog) {
	const count = 32_000
	l.write(fixedRegister("s", "i", "1"))
	unchanged := operation.SetMaintenance{Service: "s", ID: "i"}
	for n := range count {
		l.apply(Write{Key: strings.Repeat("k", 230) + padded(n, 20), Operations: []operation.Operation{unchanged}})
	}
	if kept := l.machine.State().Idempotency().Len(); kept >= count {
		l.Errorf("%d keys are kept, want that some are evicted", kept)
	}
}

func fillMaintenances(l *fixedLog) {
	const count = 2200
	for n := range count {
		id := padded(n, 50)
		maintenance := registry.Maintenance{Enabled: true, Reason: strings.Repeat("r", 1000-n%40)}
		l.write(fixedRegister("s", id, "1"))
		l.write(operation.SetMaintenance{Service: "s", ID: id, Maintenance: maintenance})
		l.write(operation.Deregister{Service: "s", ID: id})
		if n == count-100 {
			l.index += 30 * day // Those that have ended go first.
		}
	}
	if kept := len(l.machine.State().Registry.Retained()); kept >= count {
		l.Errorf("%d maintenances are kept, want that some are evicted", kept)
	}
}

func exceedInstanceLimits(l *fixedLog) {
	for n := range 200 { // The last 100 changes take longer and longer, until they are no burst any more.
		l.index += uint64(n * 10)
		l.write(fixedRegister("flapping", "i", fmt.Sprint(n)))
		l.write(operation.Deregister{Service: "flapping", ID: "i"})
	}
	for n := range 30 {
		i := fixedInstance("updated", "i", "1")
		i.Metadata["time"] = fmt.Sprint(n)
		i.Port += n / 7
		i.RegistrationID = fmt.Sprint("p", n/5)
		l.write(operation.Register{Instance: i})
	}
	for n := range 30 { // The pauses grow until the exits are no crash loop any more.
		l.index += uint64(350 + n)
		start := history.FailedStart{Service: "crashing", ID: "i", Exit: registry.Exit{Status: 1}}
		l.apply(RecordFailedStart{Start: start})
	}
	wantEvicted[*history.Transition](l, 1)
}
