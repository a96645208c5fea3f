package registry

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"
)

// CheckType says how a health check gets its results.
type CheckType string

// The types of checks.
const (
	CheckHTTP CheckType = "http" // sends a request and checks the response
	CheckTCP  CheckType = "tcp"  // opens a connection
	CheckGRPC CheckType = "grpc" // calls grpc.health.v1
	CheckTTL  CheckType = "ttl"  // waits for the reports of a client
)

// CheckTypes returns all types of checks, in a new list.
func CheckTypes() []CheckType { return []CheckType{CheckHTTP, CheckTCP, CheckGRPC, CheckTTL} }

// CheckReason says why a check is not healthy. It is empty if none of the constants applies, for
// example after a wrong response or a report of a client.
type CheckReason string

// The reasons for the result of a check.
const (
	ReasonRefused         CheckReason = "refused"          // nothing listens at the address
	ReasonTimeout         CheckReason = "timeout"          // there is no response, or no route to the instance
	ReasonPartlyReachable CheckReason = "partly_reachable" // only some nodes get a response
	ReasonTTLExpired      CheckReason = "ttl_expired"      // no report has arrived for the TTL
	ReasonDamped          CheckReason = "damped"           // the check passes again, but the instance is flapping
)

// Validate returns an [InvalidError] unless the reason is empty or one of the constants.
func (r CheckReason) Validate() error {
	switch r {
	case "", ReasonRefused, ReasonTimeout, ReasonPartlyReachable, ReasonTTLExpired, ReasonDamped:
		return nil
	default:
		return invalid("reason", "must be the reason for the result of a check, not %.100q", r)
	}
}

// The defaults of a check.
const (
	defaultCheckInterval = 10 * time.Second
	defaultCheckTimeout  = 2 * time.Second // but not longer than the interval
	defaultCheckRise     = 1
	defaultCheckFall     = 3
	defaultCheckPath     = "/health"
	defaultCheckMethod   = "GET"
)

// Check is a health check with its latest result. The registry runs it against the address of an
// instance, unless it is a TTL check. A client reports the status of a TTL check, and the check
// becomes unhealthy if no report arrives for the TTL. Only a Muster server measures TTL and
// DeregisterAfter.
//
// The defaults are an Interval of 10 s, a Timeout of 2 s but at most the Interval, a Rise of 1 and
// a Fall of 3. An HTTP check sends GET /health by default.
type Check struct {
	Name     string    `json:"name,omitempty" bexpr:"name"` // unique within the instance; the default is the type
	Type     CheckType `json:"type" bexpr:"type"`
	Port     int       `json:"port,omitempty" bexpr:"port"` // 0 means the port of the instance
	Interval Duration  `json:"interval,omitempty" bexpr:"interval"`
	Timeout  Duration  `json:"timeout,omitempty" bexpr:"timeout"`
	Rise     int       `json:"rise,omitempty" bexpr:"rise"` // successes in a row that make the check healthy
	Fall     int       `json:"fall,omitempty" bexpr:"fall"` // failures in a row that make the check unhealthy

	// DeregisterAfter deregisters the instance when the check has been unhealthy for this long.
	// 0 means never.
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"`

	// TTL is only for checks of type ttl. They must not set Port, Interval, Timeout, Rise or Fall.
	TTL Duration `json:"ttl,omitempty" bexpr:"ttl"`

	// These fields are only for checks of type http.
	Path         string            `json:"path,omitempty" bexpr:"path"`
	Method       string            `json:"method,omitempty" bexpr:"method"`
	Headers      map[string]string `json:"headers,omitempty" bexpr:"headers"`
	ExpectStatus int               `json:"expect_status,omitempty" bexpr:"expect_status"` // 0 means 200 to 299
	ExpectBody   string            `json:"expect_body,omitempty" bexpr:"expect_body"`     // a part of the response body

	// GRPCService is only for checks of type grpc. It names the service whose health is requested.
	GRPCService string `json:"grpc_service,omitempty" bexpr:"grpc_service"`

	// These fields are only for checks of type http or grpc.
	TLS           bool `json:"tls,omitempty" bexpr:"tls"`
	TLSSkipVerify bool `json:"tls_skip_verify,omitempty" bexpr:"tls_skip_verify"`

	// Status and Output are the latest result, which the registry sets.
	// Status is [Unknown] until there is a result.
	Status Status `json:"status" bexpr:"status"`
	Output string `json:"output,omitempty" bexpr:"output"`

	// Reason classifies the result, so that no program has to parse Output. Only a Muster server sets
	// it. [Check.Explanation] describes the whole result in words.
	Reason CheckReason `json:"reason,omitempty" bexpr:"reason"`

	// HoldTime is how long the check must pass before the instance returns. It is 0 unless Reason is
	// [ReasonDamped].
	HoldTime Duration `json:"hold_time,omitempty" bexpr:"-"`

	// Preserved means that no checking node gets a response, but self-preservation keeps the check
	// at [Warning]: too many instances of the service stopped responding at the same time.
	Preserved bool `json:"preserved,omitempty" bexpr:"preserved"`

	// ChangedAt is when Status or Preserved last changed, or when the check began.
	ChangedAt Time `json:"changed_at,omitempty" bexpr:"-"`

	// LeaseIndex is the index at which the timer for TTL or DeregisterAfter last started, and so
	// identifies that timer. It is 0 if the check has neither a TTL nor DeregisterAfter.
	LeaseIndex uint64 `json:"-" bexpr:"-"`

	Consul *ConsulCheck `json:"-" bexpr:"-"` // nil unless the check was registered through Consul's API
}

// IsProbe reports whether the registry runs the check itself, instead of waiting for the reports of
// a client.
func (c Check) IsProbe() bool { return c.Type != CheckTTL }

// isStatic reports whether only a client changes the status of the check.
// Consul's catalog has such checks.
func (c *Check) isStatic() bool { return c.Type == CheckTTL && c.TTL == 0 }

// AwaitsReport reports whether the TTL of the check is running.
func (c *Check) AwaitsReport() bool { return c.TTL > 0 && c.Status != Unhealthy }

// AwaitsDeregistration reports whether the timer for DeregisterAfter is running.
func (c *Check) AwaitsDeregistration() bool { return c.DeregisterAfter > 0 && c.Status == Unhealthy }

// Warns reports whether the check has a warning about the instance itself. It is false for warnings
// about the network: if the check is preserved, or if the instance is only partly reachable.
func (c *Check) Warns() bool {
	aboutNetwork := c.Preserved || c.Reason == ReasonPartlyReachable
	return c.Status == Warning && !aboutNetwork
}

// Explanation describes the latest result for people. It is the output, together with what the
// other fields of the result add to it. The wording may change, so do not parse it.
func (c *Check) Explanation() string {
	switch {
	case c.Preserved:
		return c.Output + "; the instance stays in discovery, " +
			"because too many instances of its service and zone time out at the same time"
	case c.Reason == ReasonPartlyReachable:
		return "partly reachable: " + c.Output
	case c.Reason == ReasonTTLExpired:
		return "TTL expired: no heartbeat for " + c.TTL.String()
	case c.Reason == ReasonDamped:
		return "damped: the instance is flapping, and returns after it has passed its checks for " + c.HoldTime.String()
	default:
		return c.Output
	}
}

// SameDefinition reports whether two checks are equal except for their results.
func (c Check) SameDefinition(other Check) bool {
	c.setResult(checkResult{})
	other.setResult(checkResult{})
	return c.Name == other.Name && reflect.DeepEqual(c, other)
}

// checkResult holds the fields of a [Check] that the registry sets.
type checkResult struct {
	status     Status
	output     string
	reason     CheckReason
	holdTime   Duration
	preserved  bool
	changedAt  Time // 0 for a new status, until [Instance.updateTimes]
	leaseIndex uint64
}

func (c *Check) result() checkResult {
	return checkResult{
		status:     c.Status,
		output:     c.Output,
		reason:     c.Reason,
		holdTime:   c.HoldTime,
		preserved:  c.Preserved,
		changedAt:  c.ChangedAt,
		leaseIndex: c.LeaseIndex,
	}
}

func (c *Check) setResult(r checkResult) {
	c.Status = r.status
	c.Output = r.output
	c.Reason = r.reason
	c.HoldTime = r.holdTime
	c.Preserved = r.preserved
	c.ChangedAt = r.changedAt
	c.LeaseIndex = r.leaseIndex
}

// normalize sets the defaults and removes the result. A check of Consul's API keeps its status and
// its output, because a registration can set the first result there. It also keeps its LeaseIndex;
// see [Check.keepsTimer].
func (c *Check) normalize() {
	var kept checkResult
	if c.Consul != nil {
		first := Report{Status: cmp.Or(c.Status, Unknown), Output: c.Output}.Normalize()
		kept = checkResult{status: first.Status, output: first.Output, leaseIndex: c.LeaseIndex}
	}
	c.setResult(kept)

	c.Name = cmp.Or(c.Name, string(c.Type))
	if len(c.Headers) == 0 {
		c.Headers = nil
	}
	if !c.IsProbe() {
		return
	}

	c.Interval = cmp.Or(c.Interval, Duration(defaultCheckInterval))
	c.Timeout = cmp.Or(c.Timeout, min(Duration(defaultCheckTimeout), c.Interval))
	c.Rise = cmp.Or(c.Rise, defaultCheckRise)
	c.Fall = cmp.Or(c.Fall, defaultCheckFall)
	if c.Type == CheckHTTP {
		c.Path = cmp.Or(c.Path, defaultCheckPath)
		c.Method = strings.ToUpper(cmp.Or(c.Method, defaultCheckMethod))
	}
}

// keepsTimer reports whether a check in a registration is a copy of the stored one, so its TTL must
// not restart. Consul's API changes one check by registering the whole instance. Only the copied
// checks have a LeaseIndex.
func (c *Check) keepsTimer() bool { return c.Consul != nil && c.LeaseIndex != 0 }

// Check returns the check with a name, or nil. The result points into [Instance.Checks].
func (i *Instance) Check(name string) *Check {
	if n := i.checkIndex(name); n >= 0 {
		return &i.Checks[n]
	}
	return nil
}

// checkIndex returns the position of the check with a name, or -1.
func (i *Instance) checkIndex(name string) int {
	return slices.IndexFunc(i.Checks, func(c Check) bool { return c.Name == name })
}
