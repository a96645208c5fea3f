package lb

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/rendezvous"
	"github.com/musterhq/muster/registry"
)

// This file applies the split, the rollouts and the pin header of a [registry.Policy]. A call first
// gets a group, and then an instance of it. So the strategy and zones can't move calls between
// versions.

// selection holds the candidates that match the filter and the tag of a query.
type selection struct {
	policy   *registry.Policy // can be nil
	groups   []group          // Without a split there is one, with all candidates.
	baseline []group          // the group without the versions that the split lists; empty if there is none
	versions map[string]*view // for pinned calls; nil without a pin header
	err      error            // why there are no groups
}

// group is a version that the split lists, or the rest. It has a share and healthy instances.
type group struct {
	*view
	share      float64
	hash       uint64 // of the service and the group
	isUnlisted bool   // the group has the versions that the split does not list
	isCanary   bool   // the group is the version of the running rollout
}

// unlistedGroup names the group of the versions that a split does not list.
// No version has this name, because it is not printable.
const unlistedGroup = "\x00rest"

// groupByVersion groups healthy endpoints as the policy says. The caller must hold s.mu.
func (s *serviceState) groupByVersion(key viewKey, set *endpointSet) *selection {
	policy := s.snapshot.Policy
	selected := &selection{policy: policy}
	instanceOf := func(e *endpoint) *registry.Instance { return e.listed.instance }
	if eligible.SkipsInvalidVersions(policy, set.endpoints, instanceOf) {
		isValid := func(m *member) bool { return eligible.VersionProblem(policy, m.instance) == nil }
		set = set.where(criterion{"valid version", policy}, isValid)
	}
	split := policy.EffectiveSplit(set.versionTotals)
	if len(split) > 0 {
		selected.groups = s.groupsWithShares(key, split, set)
	}
	if len(selected.groups) == 0 { // If all instances have a share of 0, they are better than none.
		selected.groups = []group{{view: s.newView(key, "", set), isUnlisted: len(split) == 0}}
	}
	if n := slices.IndexFunc(selected.groups, func(g group) bool { return g.isUnlisted }); n >= 0 {
		selected.baseline = selected.groups[n : n+1]
	}
	if policy != nil && policy.PinHeader != "" {
		selected.versions = map[string]*view{}
		for version, members := range set.byVersion() {
			selected.versions[version] = s.newView(key, "pinned "+version, members)
		}
	}
	return selected
}

func (s *endpointSet) byVersion() map[string]*endpointSet {
	return s.by(criterion{name: "version"}, func(m *member) string { return m.instance.Version() })
}

// versionTotals yields one instance for each version, with the weight of all that have the version.
// A split depends on nothing else.
func (s *endpointSet) versionTotals(yield func(*registry.Instance) bool) {
	for _, members := range s.byVersion() {
		metadata := members.endpoints[0].listed.instance.Metadata
		if !yield(&registry.Instance{Metadata: metadata, Weight: int(members.weight())}) {
			return
		}
	}
}

func (s *serviceState) groupsWithShares(key viewKey, split registry.Split, set *endpointSet) (groups []group) {
	groupOf := func(m *member) string {
		if _, isListed := split[m.instance.Version()]; isListed {
			return m.instance.Version()
		}
		return unlistedGroup
	}
	listed := strings.Join(slices.Sorted(maps.Keys(split)), "\x00")
	for name, members := range set.by(criterion{"group", listed}, groupOf) {
		if share := split.Share(name); share > 0 {
			groups = append(groups, group{
				view:       s.newView(key, "group "+name, members),
				share:      share,
				hash:       rendezvous.Hash(s.name + "\x00" + name),
				isUnlisted: name == unlistedGroup,
				isCanary:   s.snapshot.Policy.Rollouts.IsCanary(name),
			})
		}
	}
	return groups
}

// acquire begins a call at the version that it is pinned to, or else as the split says.
func (c *candidates) acquire(call *Call, selected *selection, q *Query, now time.Duration) error {
	if q.Baseline {
		return c.acquireAmong(call, selected.baseline, q, now)
	}
	if pinned := selected.pinnedView(q); pinned != nil {
		// Somebody who tests a version must see its errors.
		// So the call goes elsewhere only if the version is not running.
		err := pinned.acquire(call, q, now)
		if err == nil {
			call.pinned = true
			return nil
		}
		if pinned.hasReachableEndpoint() {
			return c.noCandidate(err)
		}
	}
	return c.acquireAmong(call, selected.groupsFor(q), q, now)
}

// acquireAmong begins a call in the first group that accepts it.
func (c *candidates) acquireAmong(call *Call, groups []group, q *Query, now time.Duration) error {
	rejection := ErrAllTried
	for _, g := range groups {
		err := g.acquire(call, q, now)
		if err == nil {
			call.lastResort = call.lastResort && !slices.ContainsFunc(groups, group.hasUsableEndpoint)
			call.onCanary = g.isCanary && len(groups) > 1
			return nil
		}
		if !errors.Is(err, ErrAllTried) {
			rejection = err
		}
	}
	return c.noCandidate(rejection)
}

// pinnedView returns the candidates of the version that a request names, or nil.
func (s *selection) pinnedView(q *Query) *view {
	if s.versions == nil || q.Untrusted {
		return nil
	}
	if version := q.Header.Get(s.policy.PinHeader); version != "" {
		return s.versions[version]
	}
	return nil
}

// groupsFor returns the groups in the order in which a call prefers them. Groups that the call has
// already tried come last, with one exception: a retry prefers a working baseline to the canary.
// Otherwise the canary would exceed its share, and could fail the last try that the call has.
func (s *selection) groupsFor(q *Query) []group {
	if len(s.groups) == 1 {
		return s.groups
	}
	user := cmp.Or(q.Seed, rand.Uint64())
	if value := q.keyOrSticky(); value != "" {
		user = rendezvous.Hash(value)
	}
	groups := slices.Clone(s.groups)
	avoidsCanary := q.Tried.Len() > 0 && slices.ContainsFunc(s.baseline, group.hasUsableEndpoint)
	slices.SortFunc(groups, func(a, b group) int {
		switch {
		case avoidsCanary && a.isCanary:
			return 1
		case avoidsCanary && b.isCanary:
			return -1
		}
		return cmp.Or(
			cmp.Compare(a.countTried(q.Tried), b.countTried(q.Tried)),
			cmp.Compare(b.score(user), a.score(user)),
		)
	})
	return groups
}

// score is weighted rendezvous hashing (Schindelhauer and Schomaker, "Weighted distributed hash
// tables", 2005). A group has the highest score for its share of the users. The score of a group
// does not depend on the other groups. So a group keeps its users if only its own share grows, or
// if another group loses all its instances.
//
// Callers of all releases must agree, so do not change the result.
func (g group) score(user uint64) float64 {
	uniform := (float64(rendezvous.Score(user, g.hash)>>12) + 0.5) / (1 << 52) // above 0 and below 1
	return g.share / -math.Log(uniform)
}

func (g group) countTried(tried *Tried) (n int) {
	if tried.Len() == 0 {
		return 0
	}
	for _, e := range g.all {
		if tried.Has(e.id) {
			n++
		}
	}
	return n
}

// stickyValue returns what identifies the user of a request, or "".
func stickyValue(sticky registry.Sticky, header http.Header) string {
	if sticky.Cookie != "" {
		return cookieValue(header, sticky.Cookie)
	}
	return header.Get(sticky.Header)
}

// cookieValue returns the value of a cookie without its quotes, or "". net/http would drop a value
// with a backslash, a quote or a letter beyond ASCII, but frameworks and browsers send those.
func cookieValue(header http.Header, name string) string {
	for _, line := range header["Cookie"] {
		for cookie := range strings.SplitSeq(line, ";") {
			key, value, _ := strings.Cut(cookie, "=")
			if strings.TrimSpace(key) == name {
				return strings.Trim(value, `" `)
			}
		}
	}
	return ""
}
