package api

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/registry"
)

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
	v := url.Values{}
	if q.Status != "" {
		v.Set(ParamStatus, string(q.Status))
	}
	for _, tag := range q.Tags {
		v.Add(ParamTag, tag)
	}
	if q.Zone != "" {
		v.Set(ParamZone, q.Zone)
	}
	for key, value := range q.Metadata {
		v.Set(ParamMeta+key, value)
	}
	if q.Filter != "" {
		v.Set(ParamFilter, q.Filter)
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

// GetHistory returns the status history of an instance. Only the consistency in the query applies.
func GetHistory(service, id string, q Query) Call[History] {
	return Call[History]{Query{Linearizable: q.Linearizable}.read(PathHistory(service, id))}
}

// TransitionQuery selects transitions. Zero fields select all.
type TransitionQuery struct {
	Service, ID  string
	Since, Until string // see [ParamSince]
	Limit        int    // 0 for the default of the server
	Linearizable bool
}

// GetTransitions returns the transitions of many instances.
func GetTransitions(q TransitionQuery) Call[TransitionList] {
	r := Query{Linearizable: q.Linearizable}.read(PathTransitions)
	for name, value := range map[string]string{
		ParamService: q.Service, ParamID: q.ID, ParamSince: q.Since, ParamUntil: q.Until,
	} {
		if value != "" {
			r.query.Set(name, value)
		}
	}
	if q.Limit > 0 {
		r.query.Set(ParamLimit, strconv.Itoa(q.Limit))
	}
	return Call[TransitionList]{r}
}

// Register registers or replaces an instance. If the instance has no id, the server chooses it. Fields that the
// server owns, such as the status, are not sent.
func Register(i registry.Instance) Call[registry.Instance] {
	if i.ID == "" {
		return validated(write(http.MethodPost, PathInstances(i.Service), registrationOf(i)), isInstance(i.Service, ""))
	}
	return validated(write(http.MethodPut, PathInstance(i.Service, i.ID), registrationOf(i)), isInstance(i.Service, i.ID))
}

// RegisterAll registers or replaces up to [MaxOperations] instances. Either all are registered or none.
func RegisterAll(instances ...registry.Instance) Call[BatchResponse] {
	type namedRegistration struct {
		Service string `json:"service"`
		ID      string `json:"id,omitempty"`
		registration
	}
	type operation struct {
		Register namedRegistration `json:"register"`
	}
	var body struct {
		Operations []operation `json:"operations"`
	}
	for _, i := range instances {
		body.Operations = append(body.Operations, operation{namedRegistration{i.Service, i.ID, registrationOf(i)}})
	}
	return validated(write(http.MethodPost, PathBatch, body), func(r BatchResponse) bool {
		return len(r.Results) == len(instances)
	})
}

// Deregister deregisters an instance. If drain is not 0, the node answers when all acknowledging watches have applied
// the change, or after this time.
func Deregister(service, id string, drain time.Duration) Call[DeregisterResponse] {
	return DeregisterOwn(service, id, "", drain)
}

// DeregisterOwn is like [Deregister], but fails with [CodeSuperseded] if the instance has another registration ID.
func DeregisterOwn(service, id, registrationID string, drain time.Duration) Call[DeregisterResponse] {
	call := write(http.MethodDelete, PathInstance(service, id), nil)
	call.query = url.Values{}
	if registrationID != "" {
		call.query.Set(ParamRegistrationID, registrationID)
	}
	if drain != 0 {
		call.query.Set(ParamDrain, drain.String())
		call.timeout += drain
	}
	return validated(call, func(d DeregisterResponse) bool { return d.Index > 0 })
}

// ReportHealth reports the health of an instance or of one of its checks.
func ReportHealth(service, id string, report HealthReport) Call[registry.Instance] {
	return validated(write(http.MethodPut, PathHealth(service, id), report), isInstance(service, id))
}

// SetMaintenance switches the maintenance mode of an instance on or off.
func SetMaintenance(service, id string, m registry.Maintenance) Call[registry.Instance] {
	body := MaintenanceRequest{Enabled: &m.Enabled, Reason: m.Reason}
	return validated(write(http.MethodPut, PathMaintenance(service, id), body), isInstance(service, id))
}

// ListMaintenance returns all instances in maintenance, including deregistered ones.
func ListMaintenance() Call[MaintenanceList] {
	return Call[MaintenanceList]{Query{}.read(PathMaintenances)}
}

// SendHeartbeats renews the leases of up to [MaxHeartbeats] instances. The timeout for each node should be a fraction
// of the shortest lease, so that there is time for another node.
func SendHeartbeats(timeout time.Duration, instances ...Heartbeat) Call[HeartbeatResponse] {
	r := command(http.MethodPost, PathHeartbeats, HeartbeatRequest{Instances: instances})
	r.idempotent = true
	r.timeout = timeout
	return validated(r, func(h HeartbeatResponse) bool { return h.Renewed+len(h.Missing)+len(h.Conflict) == len(instances) })
}

// ReportCalls sends call reports without heartbeats. It is not idempotent: a repeated report would count twice.
func ReportCalls(reports ...CallReport) Call[HeartbeatResponse] {
	r := command(http.MethodPost, PathHeartbeats, HeartbeatRequest{Calls: reports})
	r.timeout = localTimeout
	return Call[HeartbeatResponse]{r}
}

// GetCluster returns the members of the cluster and the state of Raft.
func GetCluster() Call[Cluster] {
	return Call[Cluster]{request{method: http.MethodGet, path: PathCluster, timeout: leaderTimeout}}
}

// GetSelf describes the node that answers.
func GetSelf() Call[Self] {
	return Call[Self]{request{method: http.MethodGet, path: PathSelf, timeout: localTimeout}}
}

// GetDiagnosis makes the node that answers measure its disk and contact the other nodes.
func GetDiagnosis() Call[Diagnosis] {
	return Call[Diagnosis]{request{method: http.MethodGet, path: PathDiagnosis, timeout: 2 * localTimeout}}
}

// GetClusterEvents returns what happened to the cluster, the newest first. The parameters since and until are times in RFC 3339
// or durations before now. Zero values set no limit.
func GetClusterEvents(since, until string, limit uint) Call[ClusterEventList] {
	query := url.Values{}
	if until != "" {
		query.Set(ParamUntil, until)
	}
	if limit > 0 {
		query.Set(ParamLimit, strconv.FormatUint(uint64(limit), 10))
	}
	if since != "" {
		query.Set(ParamSince, since)
	}
	return Call[ClusterEventList]{request{method: http.MethodGet, path: PathEvents, query: query, timeout: localTimeout}}
}

// InitCluster forms a new cluster of the nodes that wait for one. With force, it does so even if they have heard of another
// cluster.
func InitCluster(force bool) Call[InitClusterResponse] {
	return Call[InitClusterResponse]{command(http.MethodPost, PathCluster, InitClusterRequest{Force: force})}
}

// TransferLeadership makes a node the leader, given by its label or Raft id. If to is empty, the cluster chooses one.
func TransferLeadership(to string) Call[TransferResponse] {
	return Call[TransferResponse]{command(http.MethodPost, PathLeadership, TransferRequest{To: to})}
}

// RemoveNode removes a node from the cluster, given by its label or Raft id. With force, it does so even if the
// cluster loses its majority.
func RemoveNode(node string, force bool) Call[RemoveNodeResponse] {
	call := command(http.MethodDelete, PathNode(node), nil)
	if force {
		call.query = url.Values{ParamForce: {"true"}}
	}
	return Call[RemoveNodeResponse]{call}
}

// Acknowledge tells a node, given by its base URL, that the client has applied all events of a watch up to an index.
func Acknowledge(ctx context.Context, c *Client, node, watch string, index uint64) error {
	body := AckRequest{Index: &index}
	return c.callWatchNode(ctx, node, request{method: http.MethodPost, path: PathWatchAck(watch), body: body})
}

// EndWatch tells a node, given by its base URL, that the client no longer uses the data of a watch.
func EndWatch(ctx context.Context, c *Client, node, watch string) error {
	return c.callWatchNode(ctx, node, request{method: http.MethodDelete, path: PathWatchID(watch)})
}

func (c *Client) callWatchNode(ctx context.Context, node string, call request) error {
	u, err := ParseAddress(node)
	if err != nil {
		return err
	}
	call.idempotent, call.aboutWatch, call.timeout = true, true, localTimeout
	_, err = send[struct{}](ctx, c, u, call)
	return err
}

// write returns a write to the replicated state. Its idempotency key ensures that it is applied once, even if several
// nodes receive it.
func write(method, path string, body any) request {
	w := command(method, path, body)
	w.key = rand.Text()
	return w
}

// command returns a write that the server does not remember by a key.
func command(method, path string, body any) request {
	return request{method: method, path: path, body: body, timeout: writeTimeout}
}

// validated returns a call that checks the body of successful responses. A proxy may send an error with status 200.
// Without the check, the client would take it for an empty service or for renewed leases.
func validated[T any](r request, valid func(T) bool) Call[T] {
	r.validate = func(body any) bool {
		b, ok := body.(T)
		return ok && valid(b)
	}
	return Call[T]{r}
}

// isInstance returns a function that checks the service and id of an instance. An empty id accepts any.
func isInstance(service, id string) func(registry.Instance) bool {
	return func(i registry.Instance) bool {
		return i.Service == service && i.ID != "" && (id == "" || i.ID == id)
	}
}

// registration is the body of a registration. Unlike [registry.Instance], it omits default values and the fields that
// the server owns, so that the requests that [Curl] prints are short. Service and id are in the path.
type registration struct {
	Address  string              `json:"address"`
	Port     int                 `json:"port"`
	Zone     string              `json:"zone,omitempty"`
	Weight   int                 `json:"weight,omitempty"`
	Tags     []string            `json:"tags,omitempty"`
	Metadata map[string]string   `json:"metadata,omitempty"`
	Lease    *registry.Lease     `json:"lease,omitempty"`
	Checks   []checkRegistration `json:"checks,omitempty"`

	RegistrationID string `json:"registration_id,omitempty"`
}

type checkRegistration struct {
	Name          string             `json:"name,omitempty"`
	Type          registry.CheckType `json:"type"`
	Port          int                `json:"port,omitempty"`
	Interval      registry.Duration  `json:"interval,omitempty"`
	Timeout       registry.Duration  `json:"timeout,omitempty"`
	Rise          int                `json:"rise,omitempty"`
	Fall          int                `json:"fall,omitempty"`
	Path          string             `json:"path,omitempty"`
	Method        string             `json:"method,omitempty"`
	Headers       map[string]string  `json:"headers,omitempty"`
	ExpectStatus  int                `json:"expect_status,omitempty"`
	ExpectBody    string             `json:"expect_body,omitempty"`
	GRPCService   string             `json:"grpc_service,omitempty"`
	TLS           bool               `json:"tls,omitempty"`
	TLSSkipVerify bool               `json:"tls_skip_verify,omitempty"`
}

func registrationOf(i registry.Instance) registration {
	r := registration{
		Address: i.Address, Port: i.Port, RegistrationID: i.RegistrationID,
		Zone: i.Zone, Weight: i.Weight, Tags: i.Tags, Metadata: i.Metadata, Lease: i.Lease,
	}
	for _, c := range i.Checks {
		r.Checks = append(r.Checks, checkRegistration{
			Name: c.Name, Type: c.Type, Port: c.Port,
			Interval: c.Interval, Timeout: c.Timeout, Rise: c.Rise, Fall: c.Fall,
			Path: c.Path, Method: c.Method, Headers: c.Headers, ExpectStatus: c.ExpectStatus, ExpectBody: c.ExpectBody,
			GRPCService: c.GRPCService, TLS: c.TLS, TLSSkipVerify: c.TLSSkipVerify,
		})
	}
	return r
}
