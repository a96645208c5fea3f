package rollout_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registrar/files"
	"github.com/musterhq/muster/registry"
)

const modelDuration = 20 * time.Second

var anyVersion = rapid.SampledFrom([]string{"a", "b", "c", "d"})

// model compares the records before and after each event with what the event may change. It follows the
// instances by itself, so it does not depend on how the state machine counts them.
type model struct {
	*cluster
	instances map[string]modelInstance // by ID
	failing   string                   // the versions that fail all calls, such as "ab"
	states    map[string]registry.RolloutState

	backupData      []byte
	backupInstances map[string]modelInstance

	// How long the canary has had a healthy instance beside a healthy baseline under one leader, and how
	// long ago the baseline last worked.
	canaryID             uint64
	comparedFor, downFor time.Duration
}

type modelInstance struct {
	weight           int
	healthy, expired bool
}

func TestRolloutsAfterAnyOrderOfEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			m := &model{cluster: newCluster(t), instances: map[string]modelInstance{}}
			time.Sleep(time.Millisecond) // No event happens at the same time as a decision.
			m.add("a.1", 100)
			m.add("a.2", 100)
			m.must(m.enable(modelDuration))
			m.check(t, "enable")
			t.Repeat(map[string]func(*rapid.T){
				"start":   m.startInstance,
				"deploy":  m.deploy,
				"stop":    m.stopInstance,
				"flap":    m.flap,
				"outage":  m.outage,
				"wait":    func(t *rapid.T) { m.wait(t, rapid.SampledFrom([]int{1, 3, 8}).Draw(t, "readings")) },
				"command": m.command,
				"policy":  m.changePolicy,
				"elect":   m.changeLeader,
				"backup":  m.backupOrRestore,
			})
		})
	})
}

// wasApplied reports whether a change was applied. Refusals are fine, if they change nothing.
func (m *model) wasApplied(err error) bool {
	for _, refusal := range []error{fault.ErrConflict, registry.ErrRolloutNotFound, registry.ErrPolicyNotFound} {
		if errors.Is(err, refusal) {
			return false
		}
	}
	m.must(err)
	return true
}

func (m *model) startInstance(t *rapid.T) {
	id := anyVersion.Draw(t, "version") + rapid.SampledFrom([]string{".1", ".2"}).Draw(t, "number")
	m.add(id, rapid.SampledFrom([]int{100, 100, 1, 900}).Draw(t, "weight"))
	m.check(t, "instance")
}

func (m *model) add(id string, weight int) {
	i := instanceOf(id)
	i.Weight = weight
	i.Lease = &registry.Lease{TTL: registry.Duration(24 * time.Hour)}
	m.must(send(m.cluster, apiclient.Register(i)))
	m.setHealth(id, registry.Healthy)
	m.instances[id] = modelInstance{weight: weight, healthy: true}
}

func (m *model) deploy(t *rapid.T) {
	m.failing = rapid.SampledFrom([]string{"", "", "a", "b", "cd"}).Draw(t, "failing")
	m.startInstance(t)
	m.wait(t, rapid.IntRange(1, 8).Draw(t, "readings"))
}

func (m *model) anyInstance(t *rapid.T) string {
	if len(m.instances) == 0 {
		t.Skip()
	}
	return rapid.SampledFrom(slices.Sorted(maps.Keys(m.instances))).Draw(t, "id")
}

func (m *model) stopInstance(t *rapid.T) {
	id := m.anyInstance(t)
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
		expire := operation.ExpireLease{Service: service, ID: id, Index: i.LeaseIndex}
		_, err = m.leader.Node.Decide(t.Context(), 0, []operation.Operation{expire})
		m.must(err)
		m.instances[id] = modelInstance{expired: true}
	case "fails":
		m.setHealthy(t, id, false)
	}
	m.check(t, "instance")
}

func (m *model) setHealthy(t *rapid.T, id string, healthy bool) {
	i := m.instances[id]
	if i.expired {
		return
	}
	m.setHealth(id, map[bool]registry.Status{true: registry.Healthy, false: registry.Unhealthy}[healthy])
	i.healthy = healthy
	m.instances[id] = i
	m.check(t, "instance")
}

func (m *model) flap(t *rapid.T) {
	id := m.anyInstance(t)
	m.setHealthy(t, id, false)
	m.wait(t, rapid.IntRange(0, 1).Draw(t, "readings"))
	m.setHealthy(t, id, true)
}

// outage makes some versions fail their calls or their health checks for a while.
func (m *model) outage(t *rapid.T) {
	versions := rapid.SampledFrom([]string{"a", "ab", "abcd"}).Draw(t, "versions")
	failsChecks := rapid.Bool().Draw(t, "fails checks")
	setHealthy := func(healthy bool) {
		for _, id := range slices.Sorted(maps.Keys(m.instances)) {
			if failsChecks && strings.Contains(versions, versionOf(id)) {
				m.setHealthy(t, id, healthy)
			}
		}
	}
	m.failing = versions
	setHealthy(false)
	m.wait(t, rapid.SampledFrom([]int{1, 5, 8}).Draw(t, "readings"))
	m.failing = ""
	setHealthy(true)
}

// wait lets time pass, while a real balancer spreads calls.
func (m *model) wait(t *rapid.T, readings int) {
	for range readings {
		var tries reports
		baselineWorks := false
		for id, calls := range m.balancedCalls() {
			if version := versionOf(id); strings.Contains(m.failing, version) {
				tries = append(tries, failed(version, calls))
			} else {
				tries = append(tries, succeeded(version, calls))
				baselineWorks = baselineWorks || m.states[version].Accepted()
			}
		}
		m.report(tries...)
		time.Sleep(5 * time.Second)

		if m.weightOf(isCanary) > 0 && m.weightOf(registry.RolloutState.Accepted) > 0 {
			m.comparedFor += 5 * time.Second
		}
		// If only some accepted versions fail, the baseline may or may not fail most calls.
		someFail := slices.ContainsFunc(tries, func(t api.TryReport) bool {
			return t.Result.Failed() && m.states[t.Version].Accepted()
		})
		if m.downFor += 5 * time.Second; baselineWorks && !someFail {
			m.downFor = 0
		}
		m.check(t, "time")
	}
}

func (m *model) command(t *rapid.T) {
	actions := []api.RolloutAction{api.RolloutAbort, api.RolloutPromote, api.RolloutRetry}
	action := rapid.SampledFrom(actions).Draw(t, "action")
	version := anyVersion.Draw(t, "version")
	if !m.wasApplied(m.change(action, version)) {
		m.check(t, "nothing")
		return
	}
	m.check(t, string(action)+" "+version)

	state := m.states[version]
	hasEffect := map[api.RolloutAction]bool{
		api.RolloutAbort:   state == registry.RolloutRolledBack,
		api.RolloutPromote: state.Accepted(),
		api.RolloutRetry:   state != registry.RolloutRolledBack,
	}
	if !hasEffect[action] {
		t.Fatalf("after %s, version %s is %q", action, version, state)
	}
}

func (m *model) changePolicy(t *rapid.T) {
	event := "nothing"
	changes := []string{"enable", "enable", "disable", "split", "apply", "delete"}
	switch change := rapid.SampledFrom(changes).Draw(t, "change"); change {
	case "enable":
		wasDisabled := new(m.policy()).RolloutDuration() == 0
		m.must(m.setPolicy(registry.Policy{AutoRollout: new(registry.Duration(modelDuration))}))
		if wasDisabled {
			event = change
		}
	case "disable":
		runsRejected := false
		for id, i := range m.instances {
			runsRejected = runsRejected || (!i.expired && m.states[versionOf(id)] == registry.RolloutRolledBack)
		}
		if m.wasApplied(m.enable(0)) == runsRejected {
			t.Fatalf("a rejected version runs: %t, and so is whether rollouts could be disabled", runsRejected)
		}
		if !runsRejected {
			event = change
		}
	case "split":
		m.wasApplied(m.setPolicy(registry.Policy{Split: registry.Split{anyVersion.Draw(t, "version"): 30}}))
	case "apply":
		var set files.Set
		m.must(set.Add("file", []byte("owner: git\npolicies: {payments: {retries: 1}}")))
		_, err := set.Apply(t.Context(), m.client, files.Options{})
		m.must(err)
	case "delete":
		m.wasApplied(send(m.cluster, apiclient.DeletePolicy(m.policy(), 0)))
	}
	m.check(t, event)
}

func (m *model) changeLeader(t *rapid.T) {
	m.elect()
	m.comparedFor = 0
	m.check(t, "nothing")
}

func (m *model) backupOrRestore(t *rapid.T) {
	if m.backupData == nil {
		m.backupData, m.backupInstances = m.backup(), maps.Clone(m.instances)
		return
	}
	before := m.policy().Rollouts
	m.restore(m.backupData)
	maps.DeleteFunc(m.instances, func(_ string, i modelInstance) bool { return i.expired })
	maps.Copy(m.instances, m.backupInstances)
	m.backupData = nil
	for _, r := range before {
		if after := m.policy().Rollouts.Find(r.Version); after == nil || *after != r {
			t.Fatalf("the restore has changed %+v to %+v", r, after)
		}
	}
	// All instances stop, the live ones and those of the backup. The grace period is over before the next event.
	for _, id := range slices.Sorted(maps.Keys(m.instances)) {
		m.deregister(id)
	}
	m.instances = map[string]modelInstance{}
	time.Sleep(65 * time.Second)
	m.states = map[string]registry.RolloutState{}
	for _, r := range m.policy().Rollouts {
		m.states[r.Version] = r.State
	}
	m.check(t, "nothing")
}

func isCanary(s registry.RolloutState) bool { return s == registry.RolloutRunning }

// weightOf returns the total weight of the healthy instances whose versions have a selected state.
func (m *model) weightOf(selected func(registry.RolloutState) bool) (weight int) {
	for id, i := range m.instances {
		if i.healthy && selected(m.states[versionOf(id)]) {
			weight += i.weight
		}
	}
	return weight
}

// check follows an event, which is "instance", "time", "enable", "disable", "nothing", or a command with its version.
func (m *model) check(t *rapid.T, event string) {
	p := m.policy()
	before := m.states
	m.states = map[string]registry.RolloutState{}
	for _, r := range p.Rollouts {
		if m.states[r.Version] != "" || (isCanary(r.State) && !p.Rollouts.IsCanary(r.Version)) {
			t.Fatalf("a version has two records, or a rollout runs that is not the last one: %+v", p.Rollouts)
		}
		m.states[r.Version] = r.State
		if r.State != before[r.Version] {
			m.checkTransition(t, event, before[r.Version], r)
		}
	}
	for version, state := range before {
		wasStopped := event == "time" && isCanary(state) && !m.isRunning(version)
		mayForget := event == "disable" || event == "retry "+version || wasStopped
		if m.states[version] == "" && !mayForget {
			t.Fatalf("%s has forgotten version %s, which was %s", event, version, state)
		}
	}

	switch {
	case event == "disable" && (p.RolloutDuration() > 0 || len(p.Rollouts) > 0):
		t.Fatalf("automatic rollouts are still enabled: %+v", p)
	case p.RolloutDuration() > 0 && len(p.Split) > 0:
		t.Fatalf("the split has two owners: %+v", p)
	case p.RolloutDuration() > 0:
		m.checkCalls(t, &p)
	}

	if canary := p.Rollouts.Running(); canary == nil || canary.ID != m.canaryID {
		m.canaryID, m.comparedFor, m.downFor = cmp.Or(canary, &registry.Rollout{}).ID, 0, 0
	}
	// The leader notices a rollout a moment after its start. The calls have keys, so a side can lack users.
	if m.comparedFor > modelDuration+10*time.Second && m.rollout("").Warning == "" {
		t.Fatalf("both sides have been healthy for %s, and the rollout has not ended", m.comparedFor)
	}
}

// checkTransition fails unless an event may take a version from one state to that of a record.
func (m *model) checkTransition(t *rapid.T, event string, from registry.RolloutState, to registry.Rollout) {
	code := to.Reason.Code
	var allowed bool
	switch {
	case event == "promote "+to.Version:
		allowed = to.State == registry.RolloutPromoted
	case event == "abort "+to.Version:
		allowed = to.State == registry.RolloutRolledBack && m.leavesNoCallsBehind(to.Version)
	case event == "enable":
		allowed = to.State == registry.RolloutSkipped
	case from == "" && event == "instance", from == registry.RolloutRolledBack && event == "retry "+to.Version:
		lacksBaseline := code == registry.RolloutReasonNoBaseline && !m.hasRegisteredBaseline(to.Version)
		allowed = isCanary(to.State) || lacksBaseline
	case from != registry.RolloutRunning: // Only an operator changes a verdict.
	case event != "time":
		allowed = code == registry.RolloutReasonSuperseded && event != "nothing"
	case code == registry.RolloutReasonBaselineUnhealthy, code == registry.RolloutReasonBaselineFailing:
		allowed = m.downFor >= registry.RolloutGracePeriod // A short fault accepts nothing.
	case to.State.Accepted():
		allowed = m.comparedFor >= modelDuration-5*time.Second && to.Reason.Canary.Failed <= to.Reason.Canary.Calls/2
	default:
		allowed = true
	}
	if !allowed {
		t.Fatalf("%s took version %s from %q to %s (%s), after %s of comparison and %s without a baseline",
			event, to.Version, from, to.State, code, m.comparedFor, m.downFor)
	}
}

func (m *model) isRunning(version string) bool {
	_, hasFirst := m.instances[version+".1"]
	_, hasSecond := m.instances[version+".2"]
	return hasFirst || hasSecond
}

func (m *model) leavesNoCallsBehind(version string) bool {
	isServing := m.instances[version+".1"].healthy || m.instances[version+".2"].healthy
	return !isServing || m.hasBaselineInstance(version, func(i modelInstance) bool { return i.healthy })
}

func (m *model) hasRegisteredBaseline(version string) bool {
	return m.hasBaselineInstance(version, func(i modelInstance) bool { return !i.expired })
}

func (m *model) hasBaselineInstance(except string, selected func(modelInstance) bool) bool {
	rollouts := m.policy().Rollouts
	for id, i := range m.instances {
		r := rollouts.Find(versionOf(id))
		if r != nil && r.Version != except && r.State.Accepted() && selected(i) {
			return true
		}
	}
	return false
}

// checkCalls checks where a real balancer sends calls, and what Consul's API lists.
func (m *model) checkCalls(t *rapid.T, p *registry.Policy) {
	canaryWeight, baselineWeight := m.weightOf(isCanary), m.weightOf(registry.RolloutState.Accepted)
	isCapped := canaryWeight > 0 && baselineWeight > 0 && p.Rollouts.Running().Cap > 0
	calls, listed := m.balancedCalls(), m.listedByConsul()

	var total, toCanary uint64
	for id, i := range m.instances {
		state := m.states[versionOf(id)]
		isOut := state == registry.RolloutRolledBack && canaryWeight+baselineWeight > 0
		shouldBeListed := i.healthy && !isOut && (!isCanary(state) || !isCapped)
		switch {
		case i.healthy && state == "":
			t.Fatalf("%s is healthy, and its version has no record", id)
		case isOut && calls[id] > 0:
			t.Fatalf("the balancer calls %s, which was rolled back: %v", id, calls)
		case shouldBeListed != (listed[id] > 0):
			t.Fatalf("%s is %s, and Consul's API lists %v", id, state, listed)
		case i.healthy && len(calls) == 0:
			t.Fatalf("%s is healthy, and the balancer finds no instance", id)
		case isCanary(state):
			toCanary += calls[id]
		}
		total += calls[id]
	}
	if canaryWeight == 0 {
		return
	}

	limit := 100 * float64(canaryWeight) / float64(canaryWeight+baselineWeight)
	if isCapped {
		limit = min(limit, fsm.FirstStepCap)
	}
	const noise = 12 // percentage points; more than three standard deviations with balancedUsers
	share, measured := m.rollout("").Share, 100*float64(toCanary)/float64(total)
	if share > limit || share < limit-0.01 || measured > limit+noise {
		t.Fatalf("the canary has a share of %g%% and got %g%% of the calls, want %g%%", share, measured, limit)
	}
}

const balancedUsers = 200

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

// balancedCalls counts where a real balancer sends calls, by ID.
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
	for user := range balancedUsers { // With keys, the choice of the version is not random.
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
