package fsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// FuzzCommands sends valid and invalid commands to a leader. Nothing may panic, and every state must be loaded again
// with the same hash. The script chooses the commands and what is wrong with them. The text is used for wrong fields
// and as a raw command.
func FuzzCommands(f *testing.F) {
	scripts := seedScripts()
	for _, script := range testutil.ShortOr(scripts[:32], scripts) {
		f.Add(script, "text")
	}
	f.Fuzz(func(t *testing.T, script []byte, text string) { runScript(t, script, text) })
}

// seedScripts returns random scripts. A new field changes what they do. If they then miss a rule, choose another seed.
func seedScripts() [][]byte {
	random, scripts := rand.NewChaCha8([32]byte{4}), make([][]byte, 192)
	for n := range scripts {
		scripts[n] = make([]byte, 64+n)
		_, _ = random.Read(scripts[n])
	}
	return scripts
}

func TestSeedsOfFuzzCommandsReachAllRulesAndTables(t *testing.T) {
	if testing.Short() {
		t.Skip("with -short, FuzzCommands runs only some of the seeds")
	}
	testutil.SkipSlowWithRace(t)
	found, tables := map[string]bool{}, map[string]bool{}
	for _, script := range seedScripts() {
		state := runScript(t, script, "text")
		addFeatures(found, state.History())
		for table, content := range state.Tables() {
			tables[table.Name] = tables[table.Name] || content.Hash() != codec.Hash{}
		}
	}
	for rule := history.CauseCode(1); rule < history.NumCauses; rule++ {
		if !found[rule.String()] {
			t.Errorf("no seed causes a transition with the rule %s", rule)
		}
	}
	for _, record := range []history.Record{
		new(history.Transition), new(history.PolicyChange), new(history.RolloutChange),
		new(history.IncidentChange), new(history.Failover), new(history.ClusterChange),
	} {
		if !found[fmt.Sprintf("%T", record)] {
			t.Errorf("no seed causes a %T", record)
		}
	}
	wantIndexedFeatures(t, found)
	for name, filled := range tables {
		if !filled {
			t.Errorf("no seed fills the table %s", name)
		}
	}
}

// scriptRun is one run of [FuzzCommands].
type scriptRun struct {
	*testing.T
	script           []byte // the choices that are left
	text             string
	leader, follower *Machine // the follower is replaced by a snapshot from time to time
	index            uint64
	restored         bool // a corrupted backup may have been restored, in which an instance and its host disagree
}

// runScript returns the last state.
func runScript(t *testing.T, script []byte, text string) store.State {
	r := &scriptRun{
		T: t, script: script[:min(len(script), 256)], text: text, leader: newMachine(), follower: newMachine(),
	}
	for len(r.script) > 0 {
		r.step()
		r.checkHosts()
	}
	r.installSnapshot()
	if len(script)%64 == 0 { // A checkpoint is slow, because it syncs a file.
		r.loadCheckpoint()
	}
	return r.leader.State()
}

// pick uses a byte of the script to choose one of the values.
func pick[T any](r *scriptRun, values ...T) T { return values[r.choose(len(values))] }

func (r *scriptRun) choose(n int) (choice int) {
	if len(r.script) > 0 {
		choice, r.script = int(r.script[0])%n, r.script[1:]
	}
	return choice
}

func (r *scriptRun) changeRollout() {
	service := pick(r, "a", "b")
	version := pick(r, "1", "2", "3")
	canary := r.leader.State().Registry.Policy(service).RolloutRecords().Running()
	switch choice := r.choose(5); {
	case choice == 0:
		duration := registry.Duration(pick(r, time.Minute, time.Hour, 0))
		policy := registry.Policy{Service: service, AutoRollout: &duration}
		r.propose(PolicyChange{Policy: policy}.Encode())
	case choice == 1:
		change := RolloutChange{Key: pick(r, "", "k1"), Service: service, Version: version}
		change.Action = pick(r, api.RolloutAbort, api.RolloutPromote, api.RolloutRetry)
		r.propose(corrupted(r, change, 4).Encode())
	case choice == 2 && canary != nil:
		decision := DecideRollout{Service: service, ID: canary.ID, State: pick(r, registry.RolloutStates()...)}
		decision.Reason.Code = pick(r, registry.RolloutReasonCodes()...)
		r.propose(corrupted(r, decision, 4).Encode())
	default:
		i := registry.Instance{Service: service, ID: pick(r, "1", "2", "3"), Address: "127.0.0.1", Port: 1}
		i.Metadata = map[string]string{"version": version}
		r.propose(writeOf(sample.Register(i)).Encode())
	}
}

func (r *scriptRun) recordIncidents() {
	var command RecordIncidents
	for range pick(r, 1, 3) {
		incident := history.Incident{Service: pick(r, "a", "a", "b"), Ended: pick(r, false, true)}
		incident.Begin = pick[int64](r, 1, 1, 2)
		incident.Instances = []string{"1"}
		command.Incidents = append(command.Incidents, incident)
	}
	r.propose(corrupted(r, command, 4).Encode())
}

// crashLoop lets a process exit a few times. A snapshot may come between two runs.
func (r *scriptRun) crashLoop() {
	register := registerOp(pick(r, "a", "b"), "1", pick(r, "1", "2", "3"))
	i := &register.Instance
	i.Checks = pick(r, nil, []registry.Check{{Type: registry.CheckTCP}})
	*i = i.Normalize()
	exit := pick(r, registry.Exit{Status: 3}, registry.Exit{Signal: "SIGKILL"})
	start := history.FailedStart{Service: i.Service, ID: i.ID, Version: i.Version(), Address: i.Address, Exit: exit}
	registers := pick(r, true, true, false)
	for range pick(r, 2, 3, 1) {
		if registers {
			r.propose(writeOf(register).Encode())
			r.propose(writeOf(operation.Deregister{Service: i.Service, ID: i.ID, Exit: &exit}).Encode())
		} else {
			r.propose(corrupted(r, RecordFailedStart{Key: pick(r, "", "", "k1"), Start: start}, 4).Encode())
		}
		if r.choose(4) == 1 {
			r.installSnapshot()
		}
	}
}

// changeCopy registers or deregisters the copy of an instance from another site.
func (r *scriptRun) changeCopy() {
	service, id := pick(r, "a", "a", "b"), pick(r, copyFromWest, copyFromWest, copyFromEast)
	var op operation.Operation = operation.Deregister{Service: service, ID: id}
	if _, err := r.leader.Catalog().State().Instance(service, id); err != nil {
		op = registerOp(service, id, "1")
	}
	r.propose(writeOf(op).Encode())
}

func (r *scriptRun) step() {
	switch r.choose(31) {
	default:
		w := Write{Key: pick(r, "", "", "", "k1", "k2"), Term: pick[uint64](r, 0, 0, 0, 1)}
		for range pick(r, 1, 1, 1, 1, 1, 1, 2, 0) {
			w.Operations = append(w.Operations, r.operation())
		}
		r.propose(corrupted(r, w, 8).Encode())
	case 15:
		change := HostMaintenanceChange{
			Key:     pick(r, "", "", "k1"),
			Host:    pick(r, "10.0.0.1", "10.0.0.1", "x1"),
			Enabled: pick(r, true, true, false),
			Reason:  pick(r, "", "kernel"),
		}
		r.propose(corrupted(r, change, 4).Encode())
	case 16:
		change := PolicyChange{Key: pick(r, "", "", "k1"), Delete: r.choose(4) == 0, Policy: registry.Policy{
			Service: pick(r, "a", "b"), Split: registry.Split{"1": float64(r.choose(3))},
			Routes: []registry.Route{{Prefix: "/", Retries: new(0)}},
		}}
		change.Policy.Access = pick(r, nil, &registry.Access{}, &registry.Access{Allow: []string{"a*"}},
			&registry.Access{Enforce: true})
		r.propose(corrupted(r, change, 4).Encode())
	case 17:
		r.propose(CreateToken(corrupted(r, numberedToken(r.choose(4)), 2)).Encode())
	case 18:
		r.propose(RevokeToken(corrupted(r, numberedToken(r.choose(4)).ID(), 2)).Encode())
	case 19, 20, 21:
		r.restore()
	case 22:
		r.installSnapshot()
	case 24, 25:
		r.changeRollout()
	case 26:
		r.recordIncidents()
	case 27:
		r.crashLoop()
	case 28:
		start := history.NodeStart{Node: pick(r, "n1", "n2"), Version: "0.1", At: pick[int64](r, 1, 2)}
		r.propose(corrupted(r, RecordNodeStart{Start: start}, 4).Encode())
	case 29, 30:
		r.changeCopy()
	case 23:
		valid := writeOf(r.operation()).Encode()
		changed := bytes.Clone(valid)
		changed[r.choose(len(changed))] = byte(r.choose(256))
		r.propose(pick(r, changed, append(valid, r.text...), []byte(r.text),
			encodeCommand(pick[byte](r, 'W', 'R', 'E', 'T'), []byte(r.text))))
	}
}

// instance returns one of a few valid registrations.
func (r *scriptRun) instance() registry.Instance {
	n := r.choose(256)
	i := registerOp([]string{"a", "a", "a", "b"}[n&3], []string{"1", "1", "1", "2"}[n>>2&3],
		[]string{"1", "2"}[n>>4&1]).Instance
	i.Tags, i.RegistrationID = []string{"tag"}, pick(r, "", "", "p1", "p2")
	if n>>5 != 0 {
		i.Lease = &registry.Lease{TTL: registry.Duration(time.Second), DeregisterAfter: registry.Duration(time.Second)}
	}
	if n>>5 != 1 {
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Headers: map[string]string{"A": "b"}}}
	}
	i.Address, i.Identity = "10.0.0.1", n>>5 == 2
	if kind := r.choose(6); kind < 2 {
		i.Consul, i.Lease = &registry.Consul{Host: pick(r, "10.0.0.1", "10.0.0.1", "x1"), ID: i.ID}, nil
		if kind == 0 {
			i.Service, i.Consul.ID = registry.HostService, consulhost.RecordConsulID
		}
		i.ID = consulhost.InstanceID(i.Consul.ID, i.Consul.Host)
		i.Checks = []registry.Check{{
			Name: "http", Type: registry.CheckTTL, TTL: pick(r, 0, registry.Duration(time.Second)),
			DeregisterAfter: registry.Duration(time.Second),
			Status:          pick(r, registry.Healthy, registry.Unhealthy), Consul: &registry.ConsulCheck{},
		}}
	}
	return i.Normalize()
}

// checkHosts checks that each instance agrees with the record and the maintenance of its host, and that the lookups
// find it.
func (r *scriptRun) checkHosts() {
	state, onHosts, hosts := r.leader.Catalog().State(), 0, map[string]bool{"x1": true}
	for s := range state.Services() {
		for i := range s.Instances() {
			if i.Service == registry.HostService {
				continue
			}
			if i.Consul != nil {
				onHosts++
				hosts[consulhost.Of(i)] = true
			}
			record := state.HostRecord(consulhost.Of(i))
			follow := operation.FollowHost{Record: record, MaintenanceFor: r.wantedMaintenance}
			want, _ := follow.Next(i, registry.Revision{})
			agrees := want.FailingHostCheck == i.FailingHostCheck && want.Status == i.Status &&
				want.Maintenance == i.Maintenance &&
				(record != nil || i.Consul == nil || !consulhost.IsNamed(consulhost.Of(i)))
			if !agrees && !r.restored {
				r.Fatalf("got the instance %+v, want %+v by the record of its host", i, want)
			}
		}
	}
	for host := range hosts {
		onHosts -= len(slices.Collect(state.OnHost(host)))
	}
	if onHosts != 0 {
		r.Fatalf("the lookups by host lack %d instances", onHosts)
	}
}

// wantedMaintenance returns the maintenance that an instance must have in the state of the leader.
func (r *scriptRun) wantedMaintenance(i *registry.Instance) registry.Maintenance {
	if i.Maintenance.Enabled && i.Maintenance.Host == "" {
		return i.Maintenance
	}
	for _, host := range []string{consulhost.Of(i), i.Address} {
		if m := r.leader.Catalog().State().HostMaintenance(host); m != nil {
			return registry.Maintenance{Enabled: true, Reason: m.Reason, Host: host}
		}
	}
	return registry.Maintenance{}
}

// operation returns an operation that fits the state, unless the script corrupts it.
func (r *scriptRun) operation() operation.Operation {
	i := r.instance()
	stored, err := r.leader.Catalog().State().Instance(i.Service, i.ID)
	if err != nil && r.choose(4) > 0 {
		return corrupted(r, operation.Register{Instance: i}, 4)
	} else if err != nil {
		stored = &i
	}
	lease := operation.LeaseName{Service: i.Service, ID: i.ID, Index: stored.LeaseIndex}
	if c := stored.Check("http"); c != nil && stored.Consul != nil {
		lease.Check, lease.Index = c.Name, c.LeaseIndex
	}
	cause := operation.Cause{Period: 1e9, Since: operation.SinceElection, SeenBy: []string{"n1"}}
	report := registry.Report{Status: pick(r, registry.Healthy, registry.Unhealthy, registry.Unknown), Output: "output"}
	yes := pick(r, true, false)
	kind := r.choose(9)
	if stored.Expired && kind > 5 { // Otherwise few scripts would reach the end of a lease.
		kind = 5
	}
	switch kind {
	case 0:
		return corrupted(r, operation.Register{Instance: i, Reregister: yes}, 3)
	case 1:
		exit := []*registry.Exit{nil, {Status: 3}}[len(r.script)%2]
		return corrupted(r, operation.Deregister{Service: i.Service, ID: i.ID, Exit: exit}, 3)
	case 2:
		return corrupted(r,
			operation.ReportHealth{Service: i.Service, ID: i.ID, Check: pick(r, "", "http"), Report: report}, 3)
	case 3:
		return corrupted(r,
			operation.SetMaintenance{Service: i.Service, ID: i.ID, Maintenance: registry.Maintenance{Enabled: yes}}, 3)
	case 4, 5:
		switch {
		case !stored.Expired && (lease.Check == "" || yes):
			return corrupted(r, operation.ExpireLease{LeaseName: lease, Cause: cause}, 3)
		case yes:
			return corrupted(r, operation.ReviveLease{LeaseName: lease, Cause: cause}, 3)
		}
		return corrupted(r, operation.DeregisterExpired{LeaseName: lease, Cause: cause}, 3)
	default:
		var reason registry.CheckReason
		if yes {
			reason = registry.ReasonTimeout
		}
		return corrupted(r, operation.UpdateCheck{
			Service: i.Service, ID: i.ID, Incarnation: stored.Incarnation, Check: "http", Report: report,
			Reason: reason, Cause: cause,
		}, 3)
	}
}

// corrupted returns the value, in one of n cases with an extreme value in one field.
// It finds the fields by reflection, so it includes new ones.
func corrupted[T any](r *scriptRun, value T, n int) T {
	if r.choose(n) != 1 {
		return value
	}
	field := pick(r, fieldsOf(reflect.ValueOf(&value).Elem())...)
	switch field.Kind() {
	case reflect.String:
		field.SetString(r.extremeString())
	case reflect.Bool:
		field.SetBool(!field.Bool())
	case reflect.Int, reflect.Int64:
		field.SetInt(pick[int64](r, 0, -1, 1, 65_536, math.MaxInt64, math.MinInt64))
	case reflect.Uint8:
		field.SetUint(pick[uint64](r, 0, 1, math.MaxUint8))
	case reflect.Uint64:
		field.SetUint(pick(r, 0, 1, r.index, math.MaxUint64))
	case reflect.Map:
		if field.Type() == reflect.TypeFor[registry.Split]() {
			field.Set(reflect.ValueOf(registry.Split{r.extremeString(): pick(r, 5, -1, 101, math.NaN())}))
			break
		}
		field.Set(reflect.ValueOf(map[string]string{pick(r, "key", r.extremeString()): r.extremeString()}))
	case reflect.Slice:
		repeated := reflect.Zero(field.Type())
		for range pick(r, 0, 2, 9, 17, 513) {
			repeated = reflect.AppendSlice(repeated, field)
		}
		field.Set(repeated)
	default:
		field.SetZero()
	}
	return value
}

// fieldsOf returns the parts of a value that can be changed.
func fieldsOf(v reflect.Value) (fields []reflect.Value) {
	switch {
	case !v.CanSet(), v.Kind() == reflect.Interface:
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fields = append(fields, fieldsOf(field)...)
		}
	case v.Kind() == reflect.Pointer && !v.IsNil():
		return fieldsOf(v.Elem())
	case v.Kind() == reflect.Slice && v.Len() > 0:
		return append(fieldsOf(v.Index(0)), v)
	default:
		return []reflect.Value{v}
	}
	return fields
}

// extremeString returns a string whose length is near a limit.
func (r *scriptRun) extremeString() string {
	unit := pick(r, "a", "a", "\x80", "\x80", "€", "<", "\x00", r.text+"a")
	size := pick(r, 0, 1, 49, 128, 129, 256, 257, 257, 1024, 1025, 4096, 4097)
	if r.choose(16) == 1 { // rarely, because it is slow
		size = pick(r, maxRecordSize-512, maxRecordSize+1)
	}
	return strings.Repeat(unit, size/len(unit)+1)[:size]
}

// propose applies a command if the leader accepts it. It returns the result of the leader, or nil.
func (r *scriptRun) propose(data []byte) any {
	_, version, err := r.leader.CheckCommand(data)
	if err != nil {
		return nil
	}
	r.index++
	entry := &raft.Log{
		Index: r.index, Term: 1, Data: encodeEntry(version, time.Unix(int64(r.index), 0), "leader", [][]byte{data}),
	}
	results, _ := r.leader.Apply(entry).([]any)
	if r.follower.Apply(entry); len(results) != 1 {
		r.Fatalf("an accepted command has %d results, want 1: %v", len(results), r.leader.Healthy())
	}
	if got, want := r.follower.State().Hash(), r.leader.State().Hash(); got != want {
		r.Fatalf("after entry %d the follower has the hash %s, want %s", r.index, got, want)
	}
	if _, err := r.leader.DecodeResult(r.leader.EncodeResult(results[0])); err != nil {
		r.Fatal(err)
	}
	return results[0]
}

// restore stages a backup with valid checksums and possibly invalid records, as another node can do without [Inspect].
func (r *scriptRun) restore() {
	r.installSnapshot() // The restore would hide an invalid state.
	r.restored = true
	var instances []*registry.Instance
	for service := range r.leader.Catalog().State().Services() {
		for i := range service.Instances() {
			if r.choose(4) > 0 {
				i = i.Clone()
				i.Maintenance.Enabled = pick(r, true, false)
				instances = append(instances, corrupted(r, i, 3))
			}
		}
	}
	var retained []*catalog.RetainedMaintenance
	if r.choose(2) == 1 {
		i := r.instance()
		retained = append(retained,
			corrupted(r, &catalog.RetainedMaintenance{Service: i.Service, ID: i.ID, Until: 1 << 40}, 3))
	}
	state := stateWith(instances, retained)
	for m := range r.leader.Catalog().State().HostMaintenances() {
		state = withHostMaintenances(r, state, corrupted(r, *m, 3))
	}
	if r.choose(4) == 1 {
		store.Set(&state, state.Tokens().Add(corrupted(r, numberedToken(1), 2)))
	}
	var backup bytes.Buffer
	if WriteSnapshot(&backup, state) != nil {
		return
	}
	steps := stepsOf(corrupted(r, pick(r, "r1", "r2", "r3", "r4"), 8), backup.Bytes(),
		max(backup.Len()/pick(r, 5, 6), 500))
	commit := &steps[len(steps)-1]
	commit.by, commit.tokens = corrupted(r, codec.Client{}, 3), pick(r, KeepTokens, RestoreTokens, NoTokenChoice)
	switch n := r.choose(len(steps)); r.choose(12) {
	case 1:
		steps = slices.Delete(steps, n, n+1)
	case 2:
		steps = slices.Insert(steps, n, steps[n])
	case 3:
		steps[n].kind = stepKind(r.choose(5))
	}
	_, invalid := Inspect(&backup)
	for _, step := range steps {
		if result, _ := r.propose(step.Encode()).(Result); result.Restored && result.Index == r.index &&
			invalid != nil {
			r.Fatalf("a backup was restored although Inspect refuses it: %v", invalid)
		}
	}
}

// stateWith returns a state with records that were not validated.
func stateWith(instances []*registry.Instance, retained []*catalog.RetainedMaintenance) store.State {
	state := store.NewState()
	txn := state.Registry.Txn()
	for _, i := range instances {
		txn.Restore(i)
	}
	txn.RestoreRetained(retained)
	state.Registry = txn.Commit()
	return state
}

// installSnapshot replaces the state of the follower. It also checks that operators and clients can read the state.
func (r *scriptRun) installSnapshot() {
	if err := r.follower.Restore(io.NopCloser(bytes.NewReader(stateBytes(r, r.leader)))); err != nil {
		r.Fatal(err)
	}
	if got, want := r.follower.State().Hash(), r.leader.State().Hash(); got != want {
		r.Fatalf("the snapshot has the hash %s, want %s", got, want)
	}
	if _, err := Inspect(bytes.NewReader(backupOf(r, r.leader))); err != nil {
		r.Fatalf("the backup of the leader is refused: %v", err)
	}
	for service := range r.leader.Catalog().State().Services() {
		for i := range service.Instances() {
			if b, _ := json.Marshal(i); json.Unmarshal(b, new(registry.Instance)) != nil {
				r.Fatalf("clients can't read the instance %s", b)
			}
		}
	}
}

func (r *scriptRun) loadCheckpoint() {
	file, err := checkpoint.Open(filepath.Join(r.TempDir(), "state.db"))
	if err != nil {
		r.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	if _, err = file.Load(); err == nil {
		err = file.Save(r.leader.State())
	}
	if err != nil {
		r.Fatal(err)
	}
	if got, err := file.Load(); err != nil || got.Hash() != r.leader.State().Hash() {
		r.Fatalf("the checkpoint is loaded with the error %v, want the state with the hash %s", err,
			r.leader.State().Hash())
	}
}

// FuzzDecodeCommand decodes the bytes of a command, and of its result.
func FuzzDecodeCommand(f *testing.F) {
	register := registerOp("orders", "i1", "1")
	f.Add(writeOf(register).Encode())
	f.Add(writeOf(operation.ReportHealth{Service: "a", ID: "b", Report: registry.Report{Status: registry.Unhealthy}}).
		Encode())
	f.Add(Write{Key: "k1", Operations: []operation.Operation{operation.Deregister{Service: "a", ID: "b"}}}.Encode())
	f.Add(CreateToken(numberedToken(30)).Encode())
	f.Add(RevokeToken(numberedToken(30).ID()).Encode())
	f.Add(restoreStep{id: "r", kind: stepChunk, data: []byte("x")}.Encode())
	f.Add(startOfMaintenance("10.0.0.1", "kernel").Encode())
	f.Add(PolicyChange{
		Policy: registry.Policy{Service: "a", Split: registry.Split{"": 0, "2": 5}, Retries: new(0)},
	}.Encode())
	f.Add(failedStart("i1", registry.Exit{Signal: "SIGKILL"}).Encode())
	f.Add(RecordNodeStart{Start: history.NodeStart{Node: "n1", Version: "0.1", At: 1, AfterCrash: true}}.Encode())
	m := newMachine()
	f.Add(m.EncodeResult(Result{Index: 1, Results: []operation.Result{{Instance: &register.Instance, Created: true}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = m.DecodeResult(b)
		if _, _, err := m.CheckCommand(b); err != nil {
			return
		}
		var first, second logEntry
		_ = m.decoders.fields(b, &first)
		encoded := first.commands[0].Encode()
		if err := m.decoders.fields(encoded, &second); err != nil ||
			!bytes.Equal(encoded, second.commands[0].Encode()) {
			t.Fatalf("the command %q is encoded otherwise the second time, or not decoded: %v", encoded, err)
		}
	})
}
