package calls

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	// maxUnknownServices limits the counters for names that are not in the registry, because a
	// report can name anything. Such a service can still have an incident, if it has lost its last
	// instance.
	maxUnknownServices = 10_000

	counterCleaningInterval = 10 * time.Second
)

// counterStore holds the cumulative counts that rollouts and incidents depend on. Unlike a [store],
// it never drops anything about a registered service for lack of room. It doesn't have to, because
// its size depends on the registry and not on the callers: a service has one counter, and at most
// 19 more for its rollout. The methods that lock mu are safe for concurrent use.
type counterStore struct {
	mu       sync.Mutex
	services map[string]*serviceCounters
	unknown  int // how many of the services are not in the registry
	cleaned  time.Time
}

type serviceCounters struct {
	calls    *counter
	reported time.Time

	// tries has the first tries of the rollout with the ID rollout. otherTries counts those that
	// belong to no side of a rollout, because they were pinned, or their caller has not learned of it.
	// They show that the service is not idle. Both are nil without automatic rollouts.
	rollout    uint64
	tries      map[sideResult]*counter
	otherTries *counter
}

type sideResult struct {
	version string // of the canary, or "" for all versions of the baseline
	result  api.Result
}

// counter is a cumulative count of requests. Rollouts and incident detection must see each request
// exactly once, which the sliding window of a [record] cannot provide.
type counter struct {
	id                     uint64 // random, so that a reader can tell a recreated counter from the old one
	created                time.Time
	count, failed, unkeyed uint64
	latencies              []uint32 // only for a side of a rollout; a wraparound does not affect differences
}

func newCounter() *counter { return &counter{id: rand.Uint64(), created: time.Now()} }

// add counts valid reports.
func (s *counterStore) add(reports []api.CallReport, state *catalog.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clean(state)
	for _, r := range reports {
		c := s.countersOf(r.To, state)
		if c == nil {
			continue
		}
		c.reported = time.Now()
		c.calls.count += r.Count
		c.calls.failed += r.Failed
		if policy := state.Policy(r.To); policy.RolloutDuration() > 0 {
			c.addTries(r.Tries, policy.Rollouts)
		}
	}
}

// countersOf returns nil if a service is unknown, and there is no room for it.
func (s *counterStore) countersOf(service string, state *catalog.State) *serviceCounters {
	if c := s.services[service]; c != nil {
		return c
	}
	if !isKnown(service, state) {
		if s.unknown >= maxUnknownServices {
			return nil
		}
		s.unknown++
	}
	s.services[service] = &serviceCounters{calls: newCounter()}
	return s.services[service]
}

func isKnown(service string, state *catalog.State) bool {
	return state.Service(service) != nil || state.Policy(service) != nil
}

func (c *serviceCounters) addTries(reports []api.TryReport, rollouts registry.Rollouts) {
	canary := rollouts.Running()
	if c.otherTries == nil {
		c.otherTries = newCounter()
	}
	if canary != nil && canary.ID != c.rollout {
		c.rollout = canary.ID
		c.tries = map[sideResult]*counter{}
	}
	for _, t := range reports {
		// A rollout's ID is also the index of the first policy that contains its canary.
		followsRollout := canary != nil && t.Policy >= canary.ID && !t.Pinned
		switch {
		case t.Retry: // Retries do not follow the shares.
		case followsRollout && t.Version == canary.Version:
			c.addToSide(canary.Version, t)
		case followsRollout && rollouts.InBaseline(t.Version):
			c.addToSide("", t)
		default:
			c.otherTries.count += t.Count
		}
	}
}

func (c *serviceCounters) addToSide(version string, t api.TryReport) {
	key := sideResult{version, t.Result}
	side := c.tries[key]
	if side == nil {
		side = newCounter()
		side.latencies = make([]uint32, callreport.NumBuckets)
		c.tries[key] = side
	}
	side.count += t.Count
	side.unkeyed += t.Unkeyed
	if t.Result.Failed() {
		side.failed += t.Count
	}
	for _, b := range t.Latencies {
		side.latencies[callreport.BucketOf(time.Duration(b.UpTo))] += uint32(b.Count) //nolint:gosec // It may overflow.
	}
}

// clean counts the unknown services again, because some may have left the registry since their
// first report, and removes those that exceed the limit.
func (s *counterStore) clean(state *catalog.State) {
	if time.Since(s.cleaned) < counterCleaningInterval {
		return
	}
	s.cleaned = time.Now()
	s.unknown = 0
	for service, c := range s.services {
		switch {
		case c.isExpired():
			delete(s.services, service)
		case isKnown(service, state):
		case s.unknown < maxUnknownServices:
			s.unknown++
		default:
			delete(s.services, service)
		}
	}
}

func (c *serviceCounters) isExpired() bool { return time.Since(c.reported) >= callreport.Window }

// counterQuery selects the try counters of one service, for the rollout whose ID is FirstPolicy.
// The zero value selects the call counters of all services instead.
type counterQuery struct {
	Service     string `json:"service,omitempty"`
	FirstPolicy uint64 `json:"first_policy,omitempty"`
}

func (s *counterStore) samples(q counterQuery) (samples []sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if q.Service == "" {
		for service, c := range s.services {
			if c.isExpired() {
				delete(s.services, service)
			} else {
				samples = append(samples, c.calls.sample(service, sideResult{}))
			}
		}
		return samples
	}

	c := s.services[q.Service]
	if c == nil || c.otherTries == nil {
		return nil
	}
	samples = append(samples, c.otherTries.sample(q.Service, sideResult{version: callreport.OtherVersions}))
	if c.rollout == q.FirstPolicy {
		for key, side := range c.tries {
			samples = append(samples, side.sample(q.Service, key))
		}
	}
	return samples
}

func (c *counter) sample(service string, k sideResult) sample {
	total := Increase{
		Service:   service,
		Count:     c.count,
		Failed:    c.failed,
		Version:   k.version,
		Result:    k.result,
		Unkeyed:   c.unkeyed,
		Latencies: slices.Clone(c.latencies),
	}
	return sample{Increase: total, ID: c.id, Age: time.Since(c.created)}
}
