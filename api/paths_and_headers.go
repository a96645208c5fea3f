package api

import (
	"bytes"
	"encoding/json"
	"net/url"
)

// Paths without parameters.
const (
	PathServices      = "/v1/services"
	PathTransitions   = "/v1/transitions"
	PathHistoryEvents = "/v1/history"
	PathBatch         = "/v1/batch"
	PathHeartbeats    = "/v1/heartbeats"
	PathCalls         = "/v1/calls"
	PathCallSeries    = "/v1/calls/series"
	PathConditions    = "/v1/conditions"
	PathPolicies      = "/v1/policies"
	PathRollouts      = "/v1/rollouts"
	PathTargets       = "/v1/prometheus/targets"
	PathWatch         = "/v1/watch"
	PathCluster       = "/v1/cluster"
	PathSelf          = "/v1/cluster/self"
	PathDiagnosis     = "/v1/cluster/self/diagnosis"
	PathLeadership    = "/v1/cluster/leadership"
	PathNodes         = "/v1/cluster/nodes"
	PathEvents        = "/v1/cluster/events"
	PathSnapshot      = "/v1/cluster/snapshot"
	PathMe            = "/v1/me"
	PathTokens        = "/v1/tokens"
	PathOpenAPI       = "/v1/openapi.yaml"
	PathHealthz       = "/healthz"
	PathReadyz        = "/readyz"
	PathMetrics       = "/metrics"

	PathServiceMetrics = "/metrics/services"
	PathMaintenances   = "/v1/maintenance"
	PathCertificates   = "/v1/certificates"
	PathHosts          = "/v1/hosts"
)

// PathService returns the path of a service. Here and in all other paths, a slash in a name is
// escaped as %2F.
func PathService(service string) string {
	return PathServices + "/" + url.PathEscape(service)
}

// PathInstances returns the path for registrations whose id is in the body or left to the server.
func PathInstances(service string) string {
	return PathService(service) + "/instances"
}

// PathFailedStarts returns the path for reports of processes that have exited before they were
// registered.
func PathFailedStarts(service string) string {
	return PathService(service) + "/failed-starts"
}

// PathInstance returns the path of an instance.
func PathInstance(service, id string) string {
	return PathInstances(service) + "/" + url.PathEscape(id)
}

// PathHealth returns the path for health reports about an instance.
func PathHealth(service, id string) string {
	return PathInstance(service, id) + "/health"
}

// PathMaintenance returns the path that switches the maintenance mode of an instance.
func PathMaintenance(service, id string) string {
	return PathInstance(service, id) + "/maintenance"
}

// PathRollout returns the path of a service's latest rollout.
func PathRollout(service string) string {
	return PathRollouts + "/" + url.PathEscape(service)
}

// PathPolicy returns the path of a service's policy.
func PathPolicy(service string) string {
	return PathPolicies + "/" + url.PathEscape(service)
}

// PathNode returns the path of a node, given by its name or Raft id.
func PathNode(node string) string {
	return PathNodes + "/" + url.PathEscape(node)
}

// PathWatchID returns the path of an acknowledging watch.
func PathWatchID(watch string) string {
	return PathWatch + "/" + url.PathEscape(watch)
}

// PathWatchAck returns the path for acknowledgements of a watch.
func PathWatchAck(watch string) string {
	return PathWatchID(watch) + "/ack"
}

// Headers. All responses carry the first four.
const (
	HeaderNode    = "Muster-Node"    // name of the node that responded
	HeaderCluster = "Muster-Cluster" // id of its cluster; in a request, the only cluster that may respond
	HeaderLeader  = "Muster-Leader"  // base URL of the leader; absent if unknown
	HeaderIndex   = "Muster-Index"   // index of the state that a read shows, or at which a write was committed
	HeaderAge     = "Muster-Age"     // of a read: milliseconds since the node last confirmed its state with the leader
	HeaderDigest  = "Muster-Digest"  // of a registration: digest of the stored document, for heartbeats
	HeaderCheck   = "Muster-Check"   // marks the request of a health check, which the API refuses

	HeaderIdempotencyKey = "Idempotency-Key" // a write that is retried with the same key is applied once
	HeaderLastEventID    = "Last-Event-ID"   // position from which a watch continues; browsers send it by themselves
)

// MaxIdempotencyKey is the maximum length of an idempotency key in characters.
const MaxIdempotencyKey = 64

// Media types.
const (
	TypeJSON        = "application/json"
	TypeProblem     = "application/problem+json"
	TypeSnapshot    = "application/octet-stream"
	TypeEventStream = "text/event-stream"    // a watch as server-sent events
	TypeNDJSON      = "application/x-ndjson" // a watch as one JSON object per line
)

// Query parameters.
const (
	ParamTag         = "tag"         // repeatable; all must match
	ParamZone        = "zone"        // of the selected instances
	ParamMeta        = "meta."       // prefix: meta.KEY=VALUE
	ParamFilter      = "filter"      // expression over the fields of an instance
	ParamStatus      = "status"      // healthy, unhealthy, unknown or any
	ParamMaxStale    = "max_stale"   // maximum age of the state
	ParamStale       = "stale"       // of a snapshot: the state of the node itself, which needs no leader
	ParamMinIndex    = "min_index"   // index that the node must have applied
	ParamCluster     = "cluster"     // cluster that min_index belongs to
	ParamWait        = "wait"        // how long to wait for min_index, or for a change after index
	ParamIndex       = "index"       // of a long poll: the known index; of a watch: the position to continue from
	ParamConsistency = "consistency" // see [Linearizable]
	ParamService     = "service"     // of transitions, calls and conditions; repeatable for watches, series, targets
	ParamID          = "id"          // of transitions: the instance
	ParamVersion     = "version"     // of a rollout
	ParamSince       = "since"       // a time, or a duration before now
	ParamUntil       = "until"       // like [ParamSince]
	ParamAfter       = "after"       // of the events of the history: only the transitions after this index
	ParamWindow      = "window"      // of calls: the time before now that the figures cover
	ParamBrief       = "brief"       // of conditions: see [ServiceCondition.IsPlain]
	ParamLimit       = "limit"       // the maximum number of results
	ParamAll         = "all"         // of a watch: all services
	ParamNewService  = "new_service" // of a watch: like [ParamService], but it begins with a snapshot despite an index
	ParamChecksum    = "checksum"    // of a watch: the first events end with a [Bookmark] that has a checksum
	ParamAck         = "ack"         // of a watch: the name under which the client acknowledges events
	ParamTransitions = "transitions" // of a watch: also send [EventTransitions]
	ParamCaller      = "caller"      // of a watch: the name of the application, for the list of watchers
	ParamNode        = "node"        // name or Raft id of the node to ask about; default: the responding node
	ParamAddresses   = "addresses"   // of the cluster: only the addresses of its nodes
	ParamForce       = "force"       // of the removal of a node: even if the cluster loses its majority

	// ParamDrain says how long a deregistration, a change of a policy or the maintenance of a host
	// waits for the acknowledgements of watches. It is at most [MaxDrain].
	ParamDrain = "drain"

	ParamTokens = "tokens" // of a restore: [KeepTokens] or [RestoreTokens]

	ParamRegistrationID = "registration_id" // of a deregistration: the process that requests it
	ParamExitStatus     = "exit_status"     // of a deregistration: the process has exited with this status
	ParamExitSignal     = "exit_signal"     // of a deregistration: this signal has terminated the process
	ParamWithoutLeader  = "without_leader"  // of the readiness: a node stays ready while it finds no leader

	// ParamReregister of a registration or a batch says that the process has registered the instances
	// before.
	ParamReregister = "reregister"

	// ParamWithReport of a registration says that the field "reported" of the body is a health report.
	ParamWithReport = "with_report"
)

// Linearizable is the only value of [ParamConsistency].
const Linearizable = "linearizable"

// The values of [ParamTokens].
const (
	KeepTokens    = "keep"    // keep the tokens of the cluster
	RestoreTokens = "restore" // use the tokens of the snapshot
)

// Encode returns v as JSON on one line, without HTML escapes and without a trailing newline.
func Encode(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}
