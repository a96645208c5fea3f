package api

import (
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/musterhq/muster/registry"
)

// ServiceList answers GET /v1/services.
type ServiceList struct {
	Index    uint64           `json:"index"` // of the whole state
	Services []ServiceSummary `json:"services"`
}

// ServiceSummary counts the instances of a service that match the query.
type ServiceSummary struct {
	Name        string   `json:"name"`
	Instances   int      `json:"instances"`
	Healthy     int      `json:"healthy"` // the instances that a discovery returns by default
	Tags        []string `json:"tags"`    // of all instances, sorted, without duplicates
	ModifyIndex uint64   `json:"modify_index"`

	// These and Healthy add up to Instances.
	Unhealthy   int `json:"unhealthy"`
	Unknown     int `json:"unknown"`
	Maintenance int `json:"maintenance"` // with any status

	// These are parts of Healthy.
	Warning   int `json:"warning"` // a check warns, and the instance is not preserved
	Preserved int `json:"preserved"`

	Zones     map[string]ZoneSummary `json:"zones"`                // instances without a zone are under ""
	ChangedAt registry.Time          `json:"changed_at,omitempty"` // the time of ModifyIndex
}

// ZoneSummary counts the instances of a [ServiceSummary] in one zone.
type ZoneSummary struct {
	Instances int `json:"instances"`
	Healthy   int `json:"healthy"`
}

// DiscoverResponse answers GET /v1/services/{service}.
type DiscoverResponse struct {
	Index     uint64               `json:"index"` // of the service's last change
	Service   string               `json:"service"`
	Instances []*registry.Instance `json:"instances"` // ordered by id

	Preserved *Preservation `json:"preserved,omitempty"` // nil if no instance is preserved
}

// Preservation explains that instances without answers stay healthy, because too many stopped answering at once.
type Preservation struct {
	Reason string `json:"reason"`
}

// StatusAny in a [Query] selects instances of every status, including those in maintenance.
const StatusAny registry.Status = "any"

// Query selects instances and the consistency of a read. The zero Query selects the healthy instances that are not in
// maintenance.
type Query struct {
	Status       registry.Status   // empty for healthy instances that are not in maintenance
	Tags         []string          // all must match
	Zone         string            //
	Metadata     map[string]string // all must match
	Filter       string            // expression over the fields of an instance
	Linearizable bool              // the response includes all writes that were acknowledged before
	MaxStale     time.Duration     // maximum age of the state; 0 for any
}

func (q Query) values() url.Values {
	v := queryOf(map[string]string{ParamStatus: string(q.Status), ParamZone: q.Zone, ParamFilter: q.Filter})
	for _, tag := range q.Tags {
		v.Add(ParamTag, tag)
	}
	for key, value := range q.Metadata {
		v.Set(ParamMeta+key, value)
	}
	if q.Linearizable {
		v.Set(ParamConsistency, Linearizable)
	}
	if q.MaxStale > 0 {
		v.Set(ParamMaxStale, q.MaxStale.String())
	}
	return v
}

func (q Query) read(path string) request {
	r := request{method: http.MethodGet, path: path, query: q.values(), timeout: localTimeout, sessionRead: true}
	if q.Linearizable {
		r.timeout = leaderTimeout
	}
	return r
}

// ListServices returns a summary of all services. It ignores the status in the query.
func ListServices(q Query) Call[ServiceList] {
	q.Status = ""
	return Call[ServiceList]{q.read(PathServices)}
}

// Discover returns the instances of a service.
func Discover(service string, q Query) Call[DiscoverResponse] {
	return validated(q.read(PathService(service)), func(d DiscoverResponse) bool {
		return d.Service == service && !slices.Contains(d.Instances, nil)
	})
}
