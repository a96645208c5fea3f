package rollout_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registrar/files"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
)

var (
	versions   = []string{"a", "b", "c"}
	anyVersion = rapid.SampledFrom(versions)
	anyShare   = rapid.SampledFrom([]float64{0, 0, 30, 100})
)

// model remembers what a user has done and which verdicts the cluster has announced. It does not
// read the lists of the record. The first letter of an instance's ID is its version.
type model struct {
	*cluster
	instances map[string]*modelInstance // by ID
	announced api.Rollout

	manual   split
	rejected map[string]bool
	replaced map[string]uint64 // by which rollout
}

type modelInstance struct{ healthy, expired bool }

func TestSharesAfterAnyOrderOfEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			m := &model{
				cluster: newCluster(t), instances: map[string]*modelInstance{},
				manual: split{}, rejected: map[string]bool{}, replaced: map[string]uint64{},
			}
			time.Sleep(time.Millisecond) // No event happens at the same time as a decision.
			m.startInstance(t)
			t.Repeat(map[string]func(*rapid.T){
				"start":    m.startInstance,
				"stop":     m.stopInstance,
				"rollout":  func(t *rapid.T) { m.startRollout(anyVersion.Draw(t, "version")) },
				"pipeline": m.runPipeline,
				"calls":    m.makeCalls,
				"abort":    func(*rapid.T) { m.accepted(m.abort()) },
				"split":    m.changeSplit,
				"apply":    m.apply,
				"delete":   m.deletePolicy,
				"elect":    func(*rapid.T) { m.elect() },
				"":         m.check,
			})
		})
	})
}

// accepted reports whether a change was applied. Refusals are fine, because they change nothing.
func (m *model) accepted(err error) bool {
	for _, refusal := range []error{
		fault.ErrConflict, registry.ErrInvalid, registry.ErrRolloutNotFound, registry.ErrPolicyNotFound,
	} {
		if errors.Is(err, refusal) {
			return false
		}
	}
	m.must(err)
	return true
}

func (m *model) startInstance(t *rapid.T) {
	m.add(anyVersion.Draw(t, "version") + rapid.SampledFrom([]string{"1", "2"}).Draw(t, "number"))
}

func (m *model) add(id string) {
	i := instanceOf(id[:1], id)
	i.Lease = &registry.Lease{TTL: registry.Duration(24 * time.Hour)}
	m.must(send(m.cluster, apiclient.Register(i)))
	m.setHealth(id, registry.Healthy)
	m.instances[id] = &modelInstance{healthy: true}
}

func (m *model) stopInstance(t *rapid.T) {
	if len(m.instances) == 0 {
		t.Skip()
	}
	id := rapid.SampledFrom(slices.Sorted(maps.Keys(m.instances))).Draw(t, "id")
	switch rapid.SampledFrom([]string{"stops", "crashes", "expires", "fails"}).Draw(t, "how") {
	case "stops":
		m.deregister(id)
		delete(m.instances, id)
	case "crashes":
		m.crash(id)
		delete(m.instances, id)
	case "expires":
		i, err := m.leader.Machine.Catalog().State().Instance(service, id)
		m.must(err)
		expire := operation.ExpireLease{LeaseName: operation.LeaseName{Service: service, ID: id, Index: i.LeaseIndex}}
		_, err = m.leader.Node.Decide(t.Context(), 0, []operation.Operation{expire})
		m.must(err)
		m.instances[id] = &modelInstance{expired: true}
	case "fails":
		m.setHealth(id, registry.Unhealthy)
		m.instances[id].healthy = false
	}
	if !m.runs(id[:1]) {
		delete(m.replaced, id[:1])
	}
}

func (m *model) runs(version string) bool {
	for id, i := range m.instances {
		if id[:1] == version && !i.expired {
			return true
		}
	}
	return false
}

func (m *model) startRollout(version string) {
	settings := registry.RolloutSettings{
		Steps: []float64{50}, StepTime: registry.Duration(time.Second), MinCalls: 5,
		MaxWait: registry.Duration(time.Minute),
	}
	before := m.policy().Split
	withShare := slices.DeleteFunc(slices.Clone(versions), func(v string) bool {
		return v == version || !m.runs(v) || before.Share(v) == 0
	})
	isServed := slices.ContainsFunc(versions, func(v string) bool { return m.isHealthy(v) && before.Share(v) > 0 })
	if !m.accepted(m.start(version, settings)) || m.rollout().ID == m.announced.ID {
		return
	}
	delete(m.manual, version)
	delete(m.rejected, version)
	delete(m.replaced, version)

	// The versions that have had the calls so far become the rest.
	if len(withShare) == 1 && m.manual.Lists(withShare[0]) {
		const byHand = math.MaxUint64
		m.replaceRest(version, byHand)
		delete(m.manual, withShare[0])
	}
	if !isServed {
		maps.DeleteFunc(m.replaced, func(v string, _ uint64) bool { return m.isHealthy(v) })
	}
}

func (m *model) isHealthy(version string) bool {
	for id, i := range m.instances {
		if id[:1] == version && i.healthy {
			return true
		}
	}
	return false
}

func (m *model) replaceRest(except string, by uint64) {
	for _, v := range versions {
		isRest := v != except && !m.manual.Lists(v) && !m.isHeldBack(v)
		if isRest && m.runs(v) {
			m.replaced[v] = by
		}
	}
}

func (m *model) runPipeline(t *rapid.T) {
	version := anyVersion.Draw(t, "version")
	m.startRollout(version)
	m.check(t)
	m.add(version + "1")
	m.makeCalls(t)
}

func (m *model) makeCalls(t *rapid.T) {
	broken := rapid.SampledFrom([]string{"", "", m.announced.Version, "a"}).Draw(t, "broken")
	for range rapid.SampledFrom([]int{1, 4, 4, 7}).Draw(t, "readings") {
		var tries reports
		for id, calls := range m.balancedCalls() {
			if id[:1] == broken {
				tries = append(tries, failed(id[:1], calls))
			} else {
				tries = append(tries, succeeded(id[:1], calls))
			}
		}
		m.report(tries...)
		time.Sleep(5 * time.Second)
		m.check(t)
	}
}

func (m *model) changeSplit(t *rapid.T) {
	next := maps.Clone(m.manual)
	if rapid.Bool().Draw(t, "clear") {
		clear(next)
	}
	next[anyVersion.Draw(t, "version")] = anyShare.Draw(t, "share")
	if m.accepted(m.setSplit(next)) {
		m.setManual(next)
	}
}

func (m *model) apply(t *rapid.T) {
	policy := registry.Policy{Retries: new(rapid.IntRange(0, 2).Draw(t, "retries"))}
	if rapid.Bool().Draw(t, "with a split") {
		policy.Split = split{anyVersion.Draw(t, "version"): anyShare.Draw(t, "share")}
	}
	encoded, err := json.Marshal(policy)
	m.must(err)
	var set files.Set
	m.must(set.Add("file", fmt.Appendf(nil, "owner: git\npolicies: {payments: %s}", encoded)))
	_, err = set.Apply(t.Context(), m.client, files.Options{})
	if policy.Split == nil {
		m.must(err)
	} else if m.accepted(err) {
		m.setManual(policy.Split)
	}
}

func (m *model) setManual(shares split) {
	m.manual = split{}
	for version, share := range shares {
		if share > 0 {
			delete(m.rejected, version)
			delete(m.replaced, version)
		}
		isCanary := m.announced.State.Active() && version == m.announced.Version
		if !m.isHeldBack(version) && !isCanary {
			m.manual[version] = share
		}
	}
}

func (m *model) isHeldBack(version string) bool {
	return m.rejected[version] || m.replaced[version] != 0
}

func (m *model) deletePolicy(*rapid.T) {
	if !m.accepted(send(m.cluster, apiclient.DeletePolicy(m.policy(), 0))) || m.announced.State.Active() {
		return
	}
	clear(m.manual)
	if len(m.instances) == 0 { // The service is gone.
		clear(m.rejected)
	}
}

// followVerdict updates the model if a rollout has ended since the last call.
func (m *model) followVerdict() {
	r := m.rollout()
	isNew := r.ID != m.announced.ID || r.State != m.announced.State
	m.announced = r
	switch {
	case !isNew || r.ID == 0 || r.State.Active():
	case r.State == registry.RolloutPromoted:
		m.replaceRest(r.Version, r.ID)
	case r.Share == 0:
		m.rejected[r.Version] = true
		delete(m.manual, r.Version)
		maps.DeleteFunc(m.replaced, func(_ string, by uint64) bool { return by == r.ID })
	}
}

func (m *model) check(t *rapid.T) {
	m.followVerdict()
	m.checkSplit(t)
	m.checkCalls(t, "the balancer", m.balancedCalls())
	listed := m.listedByConsul()
	m.checkCalls(t, "Consul's API", listed)

	var hasCanary, hasOther bool
	for id := range listed {
		hasCanary = hasCanary || id[:1] == m.announced.Version
		hasOther = hasOther || id[:1] != m.announced.Version
	}
	if m.announced.State == registry.RolloutRunning && hasCanary && hasOther {
		t.Fatalf("Consul's API lists the canary beside another version: %v", listed)
	}
}

// checkSplit fails if a release has left anything else behind.
func (m *model) checkSplit(t *rapid.T) {
	want := maps.Clone(m.manual)
	for _, version := range versions {
		if m.isHeldBack(version) {
			want[version] = 0
		}
	}
	r := m.announced
	if r.State.Active() || (r.State == registry.RolloutUndecided && r.Share > 0) {
		want[r.Version] = r.Share
	}
	m.wantSplit(want.String())

	p := m.policy()
	m.must(p.Validate())
	if p.Rollout != nil {
		m.must(p.Rollout.Validate())
		listed := slices.Concat(p.Rollout.Replaced, p.Rollout.ReplacedEarlier, p.Rollout.Rejected)
		if len(listed) != len(m.rejected)+len(m.replaced) {
			t.Fatalf("the record lists %q, want %v and %v", listed, m.rejected, m.replaced)
		}
	}
}

func (m *model) checkCalls(t *rapid.T, caller string, calls map[string]uint64) {
	healthy := map[string]bool{}
	hasAlternative := false
	for id, i := range m.instances {
		if i.healthy {
			healthy[id[:1]] = true
			hasAlternative = hasAlternative || !m.rejected[id[:1]]
		}
	}
	if len(healthy) > 0 && len(calls) == 0 {
		t.Fatalf("%s finds no instance", caller)
	}
	for id, i := range m.instances {
		if calls[id] > 0 && m.rejected[id[:1]] && hasAlternative {
			t.Fatalf("%s calls %s, which was rolled back: %v", caller, id, calls)
		}
		if calls[id] == 0 && i.healthy && len(healthy) == 1 {
			t.Fatalf("%s does not call %s of the only healthy version: %v", caller, id, calls)
		}
	}
}

// fixedSource has one snapshot.
type fixedSource struct {
	lb.Source
	snapshot registry.Snapshot
}

func (s fixedSource) Watch(ctx context.Context, _ string) iter.Seq2[registry.Snapshot, error] {
	return func(yield func(registry.Snapshot, error) bool) {
		if yield(s.snapshot, nil) {
			<-ctx.Done()
		}
	}
}

// balancedCalls counts where a real balancer sends 40 calls, by ID.
func (m *model) balancedCalls() map[string]uint64 {
	ctx := m.t.Context()
	found, err := apiclient.Do(ctx, m.client, apiclient.Discover(service, apiclient.Query{}))
	if len(m.instances) == 0 {
		return nil
	}
	m.must(err)
	source := fixedSource{lb.Local(nil), registry.Snapshot{Service: service, Index: 1, Policy: found.Body.Policy}}
	for _, i := range found.Body.Instances {
		source.snapshot.Instances = append(source.snapshot.Instances, *i)
	}
	balancer, err := lb.New("round-robin", source)
	m.must(err)
	defer balancer.Close()

	calls := map[string]uint64{}
	for user := range 40 { // With keys, the choice of the version is not random.
		if call, err := balancer.Service(service).Acquire(ctx, lb.Query{Key: fmt.Sprint(user)}); err == nil {
			calls[call.Instance().ID]++
			call.Done(lb.Outcome{})
		}
	}
	return calls
}

func (m *model) listedByConsul() map[string]uint64 {
	const url = "http://127.0.0.1/v1/health/service/payments?passing"
	response := httptest.NewRecorder()
	m.handler.ServeHTTP(response, httptest.NewRequestWithContext(m.t.Context(), http.MethodGet, url, nil))
	var entries []struct{ Service struct{ ID string } }
	m.must(json.Unmarshal(response.Body.Bytes(), &entries))
	listed := map[string]uint64{}
	for _, entry := range entries {
		listed[entry.Service.ID]++
	}
	return listed
}
