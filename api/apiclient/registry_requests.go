package apiclient

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// Query selects instances and the consistency of a read. The zero Query selects the healthy
// instances that are not in maintenance.
type Query struct {
	Status       registry.Status   // empty for healthy instances that are not in maintenance
	Tags         []string          // all must match
	Zone         string            // empty for any
	Metadata     map[string]string // all must match
	Filter       string            // expression over the fields of an instance
	Linearizable bool              // the response includes all writes that were acknowledged before
	MaxStale     time.Duration     // maximum age of the state; 0 for any
}

func (q Query) values() url.Values {
	v := queryOf(map[string]string{api.ParamStatus: string(q.Status), api.ParamZone: q.Zone, api.ParamFilter: q.Filter})
	for _, tag := range q.Tags {
		v.Add(api.ParamTag, tag)
	}
	for key, value := range q.Metadata {
		v.Set(api.ParamMeta+key, value)
	}
	if q.Linearizable {
		v.Set(api.ParamConsistency, api.Linearizable)
	}
	if q.MaxStale > 0 {
		v.Set(api.ParamMaxStale, q.MaxStale.String())
	}
	return v
}

func (q Query) read(path string) request {
	r := read(path, q.values())
	r.sessionRead = true
	if q.Linearizable {
		return r.throughLeader()
	}
	return r
}

// ListServices returns a summary of all services. It ignores the status in the query.
func ListServices(q Query) Call[api.ServiceList] {
	q.Status = ""
	return Call[api.ServiceList]{q.read(api.PathServices)}
}

// Discover returns the instances of a service.
func Discover(service string, q Query) Call[api.DiscoverResponse] {
	return validated(q.read(api.PathService(service)), func(d api.DiscoverResponse) bool {
		return d.Service == registry.FoldName(service) && !slices.Contains(d.Instances, nil)
	})
}

// GetInstance returns an instance of any status, with a linearizable read.
func GetInstance(service, id string) Call[registry.Instance] {
	return validated(Query{Linearizable: true}.read(api.PathInstance(service, id)), isInstance(service, id))
}

// TransitionQuery selects transitions. Zero fields select all.
type TransitionQuery struct {
	Service, ID  string
	Since, Until string // see [api.ParamSince]
	After        uint64 // see [api.ParamAfter]; only for [GetHistoryEvents]
	Limit        int    // 0 for the default of the server
	Linearizable bool
}

// GetTransitions returns the transitions of many instances.
func GetTransitions(q TransitionQuery) Call[api.TransitionList] {
	return Call[api.TransitionList]{q.read(api.PathTransitions)}
}

// GetHistoryEvents returns the events that describe the selected transitions. The limit counts events.
func GetHistoryEvents(q TransitionQuery) Call[api.HistoryEventList] {
	return Call[api.HistoryEventList]{q.read(api.PathHistoryEvents)}
}

func (q TransitionQuery) read(path string) request {
	r := Query{Linearizable: q.Linearizable}.read(path)
	selection := map[string]string{
		api.ParamService: q.Service,
		api.ParamID:      q.ID,
		api.ParamSince:   q.Since,
		api.ParamUntil:   q.Until,
	}
	maps.Copy(r.query, queryOf(selection))
	if q.After > 0 {
		r.query.Set(api.ParamAfter, strconv.FormatUint(q.After, 10))
	}
	if q.Limit > 0 {
		r.query.Set(api.ParamLimit, strconv.Itoa(q.Limit))
	}
	return r
}

// ListConditions returns the condition of a service, or of all services if the name is empty. It
// omits the plain ones; see [api.ParamBrief]. A node of release 0.1 responds with
// [api.ErrPathNotFound].
func ListConditions(service string) Call[api.ConditionList] {
	r := Query{}.read(api.PathConditions)
	maps.Copy(r.query, queryOf(map[string]string{api.ParamService: service, api.ParamBrief: "true"}))
	return Call[api.ConditionList]{r}
}

// ListCalls returns the reported calls from and to a service within a window, or all calls if the
// name is empty.
func ListCalls(service string, window time.Duration) Call[api.CallList] {
	query := queryOf(map[string]string{api.ParamService: service, api.ParamWindow: window.String()})
	return Call[api.CallList]{read(api.PathCalls, query)}
}

// ReportCalls sends call reports without heartbeats.
// It is not idempotent: a retried report would count twice.
func ReportCalls(reports ...api.CallReport) Call[api.HeartbeatResponse] {
	r := writeWithoutKey(http.MethodPost, api.PathHeartbeats, api.HeartbeatRequest{Calls: reports})
	r.prefer = preferAnyWithLeader
	r.timeout = localTimeout
	r.kind = heartbeat
	return Call[api.HeartbeatResponse]{r}
}

// Register registers or replaces an instance. If the instance has no id, the server chooses it.
// Fields that the server owns, such as the status, are not sent.
func Register(i registry.Instance) Call[registry.Instance] { return register(i, registrationOf(i)) }

// RegisterWithReport is like [Register], but reports the health of the instance in the same write.
// It is refused as invalid while the cluster has nodes of Muster 0.1.
func RegisterWithReport(i registry.Instance, report registry.Report) Call[registry.Instance] {
	body := registrationOf(i)
	body.Reported = report
	return withFlag(register(i, body), api.ParamWithReport)
}

func register(i registry.Instance, body registration) Call[registry.Instance] {
	if i.ID == "" {
		return validated(write(http.MethodPost, api.PathInstances(i.DisplayService()), body), isInstance(i.Service, ""))
	}
	r := write(http.MethodPut, api.PathInstance(i.DisplayService(), i.ID), body)
	return validated(r, isInstance(i.Service, i.ID))
}

// ReplaceUnchanged registers a document in place of a stored instance, unless that has changed since
// it was read. The document may be that of a superseded process.
func ReplaceUnchanged(stored, document registry.Instance) Call[registry.Instance] {
	call := Register(document)
	call.request.ifMatch = stored.ModifyIndex
	return call
}

// BatchOwn applies up to [api.MaxOperations] operations, either all or none. It fails with
// [api.CodeSuperseded] if an instance has another registration ID than its operation.
func BatchOwn(operations []api.BatchOperation) Call[api.BatchResponse] {
	r := write(http.MethodPost, api.PathBatch, api.BatchRequest{Operations: operations})
	return Reregister(validated(r, func(r api.BatchResponse) bool { return len(r.Results) == len(operations) }))
}

// Deregister deregisters an instance. If drain is not 0, the node responds when all acknowledging
// watches have applied the change, or after this time.
func Deregister(service, id string, drain time.Duration) Call[api.DeregisterResponse] {
	return DeregisterOwn(service, id, "", nil, drain)
}

// DeregisterOwn is like [Deregister], but fails with [api.CodeSuperseded] if the instance has
// another registration ID. exit is nil unless the process has ended without being told to stop.
func DeregisterOwn(
	service, id, registrationID string, exit *registry.Exit, drain time.Duration,
) Call[api.DeregisterResponse] {
	call := write(http.MethodDelete, api.PathInstance(service, id), nil).withDrain(drain)
	maps.Copy(call.query, queryOf(map[string]string{api.ParamRegistrationID: registrationID}))
	if exit != nil && exit.Signal != "" {
		call.query.Set(api.ParamExitSignal, exit.Signal)
	} else if exit != nil {
		call.query.Set(api.ParamExitStatus, strconv.Itoa(exit.Status))
	}
	return validated(call, func(d api.DeregisterResponse) bool { return d.Index > 0 })
}

// ReportFailedStart records the exit of a process that was never registered.
func ReportFailedStart(service string, start api.FailedStart) Call[api.FailedStartResponse] {
	call := write(http.MethodPost, api.PathFailedStarts(service), start)
	return validated(call, func(r api.FailedStartResponse) bool { return r.Index > 0 })
}

// withDrain makes the node wait up to a time until the watches have acknowledged a write.
// It replaces the query.
func (r request) withDrain(drain time.Duration) request {
	r.query = url.Values{}
	if drain != 0 {
		r.query.Set(api.ParamDrain, drain.String())
		r.timeout += drain
		r.hedgeDelay += drain
	}
	return r
}

// DeregisterUnchanged deregisters an instance of any process, unless it has changed since it was
// read.
func DeregisterUnchanged(i registry.Instance) Call[api.DeregisterResponse] {
	call := Deregister(i.Service, i.ID, 0)
	call.request.ifMatch = i.ModifyIndex
	return call
}

// ReportHealth reports the health of an instance or of one of its checks.
func ReportHealth(service, id string, report api.HealthReport) Call[registry.Instance] {
	return validated(write(http.MethodPut, api.PathHealth(service, id), report), isInstance(service, id))
}

// ReportCheck is like [ReportHealth] for the result of a ttl check. It has no idempotency key, so that
// a node can treat an unchanged result as a heartbeat, which needs no log entry.
func ReportCheck(service, id string, report api.HealthReport) Call[registry.Instance] {
	r := writeWithoutKey(http.MethodPut, api.PathHealth(service, id), report)
	r.idempotent = true
	return validated(r, isInstance(service, id))
}

// SetMaintenance switches the maintenance mode of an instance on or off.
func SetMaintenance(service, id string, m registry.Maintenance) Call[registry.Instance] {
	body := api.MaintenanceRequest{Enabled: &m.Enabled, Reason: m.Reason}
	return validated(write(http.MethodPut, api.PathMaintenance(service, id), body), isInstance(service, id))
}

// SetHostMaintenance starts or ends the maintenance of a host.
// After a start, the node waits for a drain as for [Deregister].
func SetHostMaintenance(host string, m registry.Maintenance, drain time.Duration) Call[api.HostMaintenanceResponse] {
	path := api.PathHosts + "/" + url.PathEscape(host) + "/maintenance"
	r := writeWithoutKey(http.MethodPut, path, api.MaintenanceRequest{Enabled: &m.Enabled, Reason: m.Reason})
	r.query = queryOf(map[string]string{api.ParamDrain: drain.String()})
	r.idempotent = true
	r.timeout += drain
	r.hedgeDelay = r.timeout
	return validated(r, func(h api.HostMaintenanceResponse) bool { return h.Host != "" })
}

// ListMaintenance returns all instances in maintenance, including deregistered ones.
func ListMaintenance() Call[api.MaintenanceList] {
	return Call[api.MaintenanceList]{Query{}.read(api.PathMaintenances)}
}

// isInstance returns a function that checks the service and id of an instance.
// An empty id accepts any.
func isInstance(service, id string) func(registry.Instance) bool {
	return func(i registry.Instance) bool {
		return i.Service == registry.FoldName(service) && i.ID != "" && (id == "" || i.ID == id)
	}
}

// registration is the body of a registration. Unlike [registry.Instance], it omits default values
// and the fields that the server owns. Service and id are in the path.
type registration struct {
	Address  string              `json:"address"`
	Port     int                 `json:"port"`
	Zone     string              `json:"zone,omitempty"`
	Weight   int                 `json:"weight,omitempty"`
	Tags     []string            `json:"tags,omitempty"`
	Metadata map[string]string   `json:"metadata,omitempty"`
	Lease    *registry.Lease     `json:"lease,omitempty"`
	Checks   []checkRegistration `json:"checks,omitempty"`
	Identity bool                `json:"identity,omitempty"`

	RegistrationID string          `json:"registration_id,omitempty"`
	Reported       registry.Report `json:"reported,omitzero"` // see [api.ParamWithReport]
}

type checkRegistration struct {
	registry.Check
	Status registry.Status `json:"status,omitempty"` // always empty; hides the status of Check
}

func registrationOf(i registry.Instance) registration {
	r := registration{
		Address: i.Address, Port: i.Port, RegistrationID: i.RegistrationID, Identity: i.Identity,
		Zone: i.Zone, Weight: i.Weight, Tags: i.Tags, Metadata: i.Metadata, Lease: i.Lease,
	}
	for _, c := range i.Checks {
		c.Output = ""
		c.Reason = ""
		c.HoldTime = 0
		c.Preserved = false
		c.ChangedAt = 0
		r.Checks = append(r.Checks, checkRegistration{Check: c})
	}
	return r
}

// HeartbeatsPerCall is how many heartbeats always fit into one call. It is lower than
// [api.MaxHeartbeats], because names can be long and the size of the body is limited.
const HeartbeatsPerCall = 2_500

// SendHeartbeats renews the leases of up to [api.MaxHeartbeats] instances. The timeout should be
// shorter than the shortest lease.
func SendHeartbeats(timeout time.Duration, instances ...api.Heartbeat) Call[api.HeartbeatResponse] {
	r := writeWithoutKey(http.MethodPost, api.PathHeartbeats, api.HeartbeatRequest{Instances: instances})
	r.idempotent = true
	r.kind = heartbeat
	r.prefer = preferWatched
	r.timeout = timeout
	r.hedgeDelay = timeout // All clients send heartbeats, so they hedge as late as possible.
	return validated(r, func(h api.HeartbeatResponse) bool {
		return h.Renewed+len(h.Missing)+len(h.Superseded) == len(instances)
	})
}
