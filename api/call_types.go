package api

import (
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// Result says how a try has ended. A gRPC status counts like the corresponding HTTP status.
type Result string

// The results.
const (
	ResultSuccess     Result = "success"
	ResultClientError Result = "4xx" // except 429
	ResultOverloaded  Result = "429"
	ResultServerError Result = "5xx"
	ResultRefused     Result = "refused" // There was no connection.
	ResultBroken      Result = "broken"  // The connection or the stream ended before the response was complete.
	ResultTimeout     Result = "timeout"

	// ResultNoInstance means that no instance was healthy, that circuit breakers rejected the call, or
	// that gRPC could not connect to any instance.
	ResultNoInstance Result = "no_instance"

	// ResultCanceled is reported only if the service has a policy. The latency of canceled tries
	// tells a rollout that a version is so slow that callers give up, or that hedged tries finish
	// first.
	ResultCanceled Result = "canceled"
)

// Results lists all results. Do not change it.
var Results = []Result{
	ResultSuccess, ResultClientError, ResultOverloaded, ResultServerError,
	ResultRefused, ResultBroken, ResultTimeout, ResultNoInstance, ResultCanceled,
}

// Failed reports whether the result is a failure of the service.
// A status such as 404 is not a failure.
func (r Result) Failed() bool {
	switch r {
	case ResultSuccess, ResultClientError, ResultCanceled:
		return false
	default:
		return true
	}
}

// CallReport counts the calls of one client to one service in a period that ends now.
type CallReport struct {
	From      string            `json:"from"`
	To        string            `json:"to"`
	Period    registry.Duration `json:"period"`
	Count     uint64            `json:"count"`
	Failed    uint64            `json:"failed,omitempty"` // a part of Count
	Latencies []LatencyBucket   `json:"latencies,omitempty"`

	// Retries counts the tries after the first try of each call, including hedged tries.
	Retries uint64 `json:"retries,omitempty"`

	Tries     []TryReport        `json:"tries,omitempty"`
	Instances []InstanceFailures `json:"instances,omitempty"` // the few that fail most

	Identity  string `json:"identity,omitempty"`  // of the caller
	Encrypted bool   `json:"encrypted,omitempty"` // whether all tries have used mutual TLS
}

// TryReport counts the tries with one result at the instances of one version.
type TryReport struct {
	Version   string          `json:"version,omitempty"` // metadata.version
	Result    Result          `json:"result"`
	Count     uint64          `json:"count"`
	Latencies []LatencyBucket `json:"latencies,omitempty"`

	Policy uint64 `json:"policy,omitempty"` // the modify index of the policy that the caller has followed
	Pinned bool   `json:"pinned,omitempty"` // whether the call has asked for the version

	// Retry marks tries that follow the first try of a call. It is set only if the service has a
	// policy. A rollout must not count retries, because they do not follow the shares.
	Retry bool `json:"retry,omitempty"`

	// Stalled marks tries that are still waiting for their response headers after 15 s. They are
	// reported only during a rollout, as canceled, and only the rollout counts them. When such a try
	// ends, it is reported again without Policy.
	Stalled bool `json:"stalled,omitempty"`

	// Unkeyed is the part of Count that had no sticky key, and so got its version at random. It tells
	// a rollout how many calls the canary should have had. It is set only during a rollout.
	Unkeyed uint64 `json:"unkeyed,omitempty"`
}

// InstanceFailures describes the failed tries of an instance.
// It has no share of failures: only callers that see failures report an instance, so the total of
// its tries is unknown.
type InstanceFailures struct {
	ID          string `json:"id"`
	FailedTries uint64 `json:"failed_tries"`
	Cause       string `json:"cause"` // of the last failure, such as "status 503" or "connection refused"

	// Failing means that a caller's last two tries at the instance have failed, or its only try. It
	// stays true while the caller avoids the instance. After a single failure, a minute can pass
	// until the next try. So a display should also show the instances that have failed tries but
	// are not Failing.
	Failing bool `json:"failing"`

	// Successes counts the successful tries at this instance, in the periods in which it had failed
	// tries. Those from before the failures began do not count.
	Successes uint64 `json:"successes,omitempty"`

	// SuccessesElsewhere is like Successes for the tries of the same callers at instances that worked.
	// It tells a broken instance from an outage of all instances.
	SuccessesElsewhere uint64 `json:"successes_elsewhere,omitempty"`

	// SuccessesAtOtherVersions is the part of SuccessesElsewhere at instances of other versions.
	SuccessesAtOtherVersions uint64 `json:"successes_at_other_versions,omitempty"`
}

// LatencyBucket counts the calls that took at most UpTo and are in no lower bucket.
type LatencyBucket struct {
	UpTo  registry.Duration `json:"up_to"`
	Count uint64            `json:"count"`
}

// CallList is the response to GET /v1/calls.
type CallList struct {
	Window       string         `json:"window"`        // the time that the figures cover
	Calls        []CallSummary  `json:"calls"`         // sorted by From and To
	Services     []ServiceCalls `json:"services"`      // sorted by Service
	MissingNodes []string       `json:"missing_nodes"` // names of the nodes that did not respond

	// IncompleteNodes names the nodes that have dropped reports within the window for lack of room,
	// so that callers or services may be missing. Rollouts and incidents still count those calls.
	IncompleteNodes []string `json:"incomplete_nodes,omitempty"`
}

// CallStats describes calls as their callers saw them, after all retries.
type CallStats struct {
	Rate        float64           `json:"rate"`         // calls per second
	FailedRatio float64           `json:"failed_ratio"` // of the calls, 0 to 1
	Failing     bool              `json:"failing"`      // see [IsFailing]
	RetryRatio  float64           `json:"retry_ratio"`  // retries and hedged tries among all tries, 0 to 1
	P99         registry.Duration `json:"p99"`          // 0 if no latency was measured
}

// IsFailing reports whether a share of failed calls, from 0 to 1, makes them count as failing. Only
// the nodes apply this rule, for incidents and for the field "failing" that all displays follow.
func IsFailing(failedRatio float64) bool { return failedRatio >= 0.01 }

// Percent formats a share from 0 to 1. It shows 0% and 100% only if they are exact.
func Percent(share float64) string {
	// With one decimal place, these are the shares next to 0% and 100%.
	const lowest, highest = 0.001, 0.999
	switch {
	case share > 0 && share < lowest:
		return "<0.1%"
	case share > highest && share < 1:
		return ">99.9%"
	default:
		return strings.TrimSuffix(strconv.FormatFloat(100*share, 'f', 1, 64), ".0") + "%"
	}
}

// CallSummary describes the calls of all clients with one name to one service.
type CallSummary struct {
	From string `json:"from"`
	To   string `json:"to"`
	CallStats

	EncryptedRatio float64 `json:"encrypted_ratio,omitempty"` // the calls with mutual TLS among all calls, 0 to 1

	// Access is the worst verdict among these clients.
	// It is empty if the service has no access rules.
	Access Verdict `json:"access,omitempty"`

	Identities []string `json:"-"` // of these clients; "" stands for clients without an identity
}

// ServiceCalls describes the calls of all clients to one service, and their tries.
// It names no caller.
type ServiceCalls struct {
	Service string `json:"service"`
	CallStats
	Results   map[Result]uint64  `json:"results"`   // the number of tries with each result
	Versions  []VersionTries     `json:"versions"`  // sorted by Version
	Instances []InstanceFailures `json:"instances"` // the few that fail most, the worst first
}

// VersionTries describes the tries at the instances of one version.
type VersionTries struct {
	Version      string            `json:"version"` // empty for instances without metadata.version
	Tries        uint64            `json:"tries"`
	TrafficRatio float64           `json:"traffic_ratio"` // of the tries at all versions, 0 to 1
	FailedRatio  float64           `json:"failed_ratio"`  // of Tries, 0 to 1
	Failing      bool              `json:"failing"`       // see [IsFailing]
	P99          registry.Duration `json:"p99"`           // 0 if no latency was measured
	Results      map[Result]uint64 `json:"results"`
}

// CallSeries is the response to GET /v1/calls/series.
type CallSeries struct {
	Step         registry.Duration      `json:"step"`          // the period of a point
	Services     map[string][]CallPoint `json:"services"`      // the oldest first; steps without a report are left out
	MissingNodes []string               `json:"missing_nodes"` // names of the nodes that did not respond
}

// CallPoint describes the calls of all clients to one service in one step.
type CallPoint struct {
	Time        time.Time         `json:"time"`         // when the step begins
	Count       float64           `json:"count"`        // A report that covers several steps is shared between them.
	Rate        float64           `json:"rate"`         // calls per second
	FailedRatio float64           `json:"failed_ratio"` // of the calls, 0 to 1
	Failing     bool              `json:"failing"`      // see [IsFailing]
	P99         registry.Duration `json:"p99"`          // 0 if no latency was measured
}
