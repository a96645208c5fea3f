package registry

import (
	"cmp"
	"slices"
)

// StatusAny makes a [Query] select instances regardless of their status, including instances in
// maintenance.
const StatusAny Status = "any"

// Query selects instances of a service. An instance must match every field that is set. The zero
// Query selects the instances that are healthy and not in maintenance.
type Query struct {
	Status   Status // defaults to [Healthy]; only [StatusAny] includes instances in maintenance
	Tags     []string
	Zone     string
	Metadata map[string]string
	Filter   *Filter
}

// Validate returns an [InvalidError] if the status is invalid or the query specifies too many tags
// or metadata pairs.
func (q Query) Validate() error {
	switch q.Status {
	case "", Healthy, Unhealthy, Unknown, StatusAny:
		if err := validateCount("tag", len(q.Tags), typicalMaxTags); err != nil {
			return err
		}
		return validateCount("meta", len(q.Metadata), maxMetadata)
	}
	return invalid("status", "must be %q, %q, %q or %q, not %q", Healthy, Unhealthy, Unknown, StatusAny, q.Status)
}

// IsZero reports whether none of the query's fields are set.
func (q Query) IsZero() bool {
	return q.Status == "" &&
		len(q.Tags) == 0 &&
		q.Zone == "" &&
		len(q.Metadata) == 0 &&
		q.Filter == nil
}

// Match reports whether i matches the query.
func (q Query) Match(i *Instance) bool {
	if q.Status != StatusAny {
		if i.Status != cmp.Or(q.Status, Healthy) || i.Maintenance.Enabled {
			return false
		}
	}
	if q.Zone != "" && q.Zone != i.Zone {
		return false
	}
	for _, tag := range q.Tags {
		if !slices.Contains(i.Tags, tag) {
			return false
		}
	}
	for key, want := range q.Metadata {
		if value, ok := i.Metadata[key]; !ok || value != want {
			return false
		}
	}
	return q.Filter == nil || q.Filter.Match(i)
}

// selectFrom returns copies of the matching instances of a service, which may be nil.
func (q Query) selectFrom(s *serviceVersion) []Instance {
	if s == nil {
		return nil
	}
	// Instances are large, so they are copied only when their number is known.
	matching := slices.DeleteFunc(s.Values(), func(i *Instance) bool { return !q.Match(i) })
	selected := make([]Instance, len(matching))
	for n, i := range matching {
		selected[n] = *i
	}
	return selected
}
