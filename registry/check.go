package registry

import (
	"cmp"
	"fmt"
	"maps"
	"net/textproto"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"
)

// CheckType is how a health check gets its results.
type CheckType string

// The types of checks.
const (
	CheckHTTP CheckType = "http" // sends a request and checks the response
	CheckTCP  CheckType = "tcp"  // opens a connection
	CheckGRPC CheckType = "grpc" // calls grpc.health.v1
	CheckTTL  CheckType = "ttl"  // waits for the reports of a client
)

// The defaults of a check.
const (
	defaultCheckInterval = 10 * time.Second
	defaultCheckTimeout  = 2 * time.Second // but not longer than the interval
	defaultCheckRise     = 1
	defaultCheckFall     = 3
	defaultCheckPath     = "/health"
	defaultCheckMethod   = "GET"
)

// Check is a health check with its latest result. The registry runs it against the address of an instance, unless it is
// a TTL check. A client reports the status of a TTL check, and the check becomes unhealthy if no report arrives for the
// TTL. Only a Muster server measures TTL and DeregisterAfter.
//
// The defaults are an Interval of 10 s, a Timeout of 2 s but at most the Interval, a Rise of 1 and a Fall of 3. An HTTP
// check sends GET /health by default.
type Check struct {
	Name     string    `json:"name,omitempty" bexpr:"name"` // unique within the instance; the default is the type
	Type     CheckType `json:"type" bexpr:"type"`
	Port     int       `json:"port,omitempty" bexpr:"port"` // 0 means the port of the instance
	Interval Duration  `json:"interval,omitempty" bexpr:"interval"`
	Timeout  Duration  `json:"timeout,omitempty" bexpr:"timeout"`
	Rise     int       `json:"rise,omitempty" bexpr:"rise"` // successes in a row that make the check healthy
	Fall     int       `json:"fall,omitempty" bexpr:"fall"` // failures in a row that make the check unhealthy

	// DeregisterAfter deregisters the instance when the check has been unhealthy for this long. 0 means never.
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"`

	// For ttl, which has none of Port, Interval, Timeout, Rise and Fall.
	TTL Duration `json:"ttl,omitempty" bexpr:"ttl"`

	// For http.
	Path         string            `json:"path,omitempty" bexpr:"path"`
	Method       string            `json:"method,omitempty" bexpr:"method"`
	Headers      map[string]string `json:"headers,omitempty" bexpr:"headers"`
	ExpectStatus int               `json:"expect_status,omitempty" bexpr:"expect_status"` // 0 means 200 to 299
	ExpectBody   string            `json:"expect_body,omitempty" bexpr:"expect_body"`     // a part of the response body

	// For grpc.
	GRPCService string `json:"grpc_service,omitempty" bexpr:"grpc_service"`

	// For http and grpc.
	TLS           bool `json:"tls,omitempty" bexpr:"tls"`
	TLSSkipVerify bool `json:"tls_skip_verify,omitempty" bexpr:"tls_skip_verify"`

	// The result, which the registry sets. Status is unknown until the first one.
	Status Status `json:"status" bexpr:"status"`
	Output string `json:"output,omitempty" bexpr:"output"`

	// Preserved means that no checking node gets a response, but self-preservation keeps the check at [Warning]: too
	// many instances of the service stopped responding at the same time.
	Preserved bool `json:"preserved,omitempty" bexpr:"preserved"`

	// ChangedAt is when Status or Preserved last changed, or when the check began.
	ChangedAt Time `json:"changed_at,omitempty" bexpr:"-"`

	// LeaseIndex identifies the current run of TTL or DeregisterAfter: the index at which it began.
	// It is 0 without both.
	LeaseIndex uint64 `json:"-" bexpr:"-"`

	Consul *ConsulCheck `json:"-" bexpr:"-"` // nil unless the check was registered through Consul's API
}

// IsProbe reports whether the registry runs the check.
func (c Check) IsProbe() bool { return c.Type != CheckTTL }

// isStatic reports whether only a client changes the status of the check. Consul's catalog has such checks.
func (c *Check) isStatic() bool { return c.Type == CheckTTL && c.TTL == 0 }

// AwaitsReport reports whether the TTL of the check is running.
func (c *Check) AwaitsReport() bool { return c.TTL > 0 && c.Status != Unhealthy }

// AwaitsDeregistration reports whether the time of DeregisterAfter is running.
func (c *Check) AwaitsDeregistration() bool { return c.DeregisterAfter > 0 && c.Status == Unhealthy }

// PartlyReachable begins the output of a check that only some nodes of a cluster get a response to.
const PartlyReachable = "partly reachable: "

// Warns reports whether the check has a warning about the instance. Other warnings are about the network.
func (c *Check) Warns() bool {
	return c.Status == Warning && !c.Preserved && (!c.IsProbe() || !strings.HasPrefix(c.Output, PartlyReachable))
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
	preserved  bool
	changedAt  Time // 0 for a new status, until [Instance.updateTimes]
	leaseIndex uint64
}

func (c *Check) result() checkResult {
	return checkResult{c.Status, c.Output, c.Preserved, c.ChangedAt, c.LeaseIndex}
}

func (c *Check) setResult(r checkResult) {
	c.Status, c.Output, c.Preserved, c.ChangedAt, c.LeaseIndex = r.status, r.output, r.preserved, r.changedAt, r.leaseIndex
}

func (c *Check) normalize() {
	var kept checkResult
	if c.Consul != nil {
		first := Report{cmp.Or(c.Status, Unknown), c.Output}.Normalize()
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

// keepsTimer reports whether a check in a registration is a copy of the stored one, so its TTL must not restart.
// Consul's API changes one check by registering the whole instance. Only the copied checks have a LeaseIndex.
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

// validate checks the definition. The prefix precedes the field names in errors.
func (c *Check) validate(prefix string) error {
	nameBytes := maxCheckNameBytes
	if c.Consul != nil {
		nameBytes = MaxConsulCheckIDBytes
	}
	return cmp.Or(
		c.validateType(prefix),
		validateText(prefix+"name", c.Name, 1, nameBytes),
		validateDeregisterAfter(prefix+"deregister_after", c.DeregisterAfter),
		c.Consul.validate(prefix, c),
	)
}

func (c *Check) validateTTL(field string) error {
	if c.Consul != nil && (c.TTL == 0 || c.TTL >= Duration(minLeaseTTL)) {
		return validateRange(field, c.TTL, 0, Duration(maxConsulTTL))
	}
	return validateRange(field, c.TTL, Duration(minLeaseTTL), Duration(maxLeaseTTL))
}

func (c *Check) validateProbe(prefix string) error {
	return cmp.Or(
		validateRange(prefix+"port", c.Port, 0, 65_535),
		validateRange(prefix+"interval", c.Interval, Duration(minCheckInterval), Duration(maxCheckInterval)),
		c.validateTimeout(prefix+"timeout"),
		validateRange(prefix+"rise", c.Rise, 1, maxCheckThreshold),
		validateRange(prefix+"fall", c.Fall, 1, maxCheckThreshold),
	)
}

func (c *Check) validateTimeout(field string) error {
	if longest := min(c.Interval, Duration(MaxCheckTimeout)); c.Timeout <= 0 || c.Timeout > longest {
		return invalid(field, "must be more than 0 and at most %v, not %v; it can't exceed the interval or %v",
			longest, c.Timeout, Duration(MaxCheckTimeout))
	}
	return nil
}

// validateType checks the type and the fields that depend on it. A field that the type does not use is an error:
// otherwise it would look as if it had an effect.
func (c *Check) validateType(prefix string) error {
	unused := func(field string, set bool) error {
		if !set {
			return nil
		}
		return invalid(prefix+field, "has no effect on checks of type %q", c.Type)
	}
	http := cmp.Or(
		unused("path", c.Path != ""),
		unused("method", c.Method != ""),
		unused("headers", len(c.Headers) > 0),
		unused("expect_status", c.ExpectStatus != 0),
		unused("expect_body", c.ExpectBody != ""),
	)
	grpc := unused("grpc_service", c.GRPCService != "")
	times := cmp.Or(c.validateProbe(prefix), unused("ttl", c.TTL != 0))
	switch c.Type {
	case CheckHTTP:
		http = c.validateHTTP(prefix)
	case CheckGRPC:
		grpc = validateText(prefix+"grpc_service", c.GRPCService, 0, maxGRPCServiceBytes)
	case CheckTCP:
		grpc = cmp.Or(grpc, unused("tls", c.TLS))
	case CheckTTL:
		grpc = cmp.Or(grpc, unused("tls", c.TLS))
		times = cmp.Or(c.validateTTL(prefix+"ttl"), unused("port", c.Port != 0), unused("interval", c.Interval != 0),
			unused("timeout", c.Timeout != 0), unused("rise", c.Rise != 0), unused("fall", c.Fall != 0))
	default:
		return invalid(prefix+"type", "must be %q, %q, %q or %q, not %q", CheckHTTP, CheckTCP, CheckGRPC, CheckTTL, c.Type)
	}
	if c.TLSSkipVerify && !c.TLS {
		return cmp.Or(http, grpc, invalid(prefix+"tls_skip_verify", "has no effect without tls"))
	}
	return cmp.Or(http, grpc, times)
}

func (c *Check) validateHTTP(prefix string) error {
	if err := validateText(prefix+"path", c.Path, 1, maxCheckPathBytes); err != nil {
		return err
	}
	if _, err := url.ParseRequestURI(c.Path); err != nil || c.Path[0] != '/' || strings.ContainsAny(c.Path, " #") {
		return invalid(prefix+"path", `must be a percent-encoded path such as "/health?deep=1", not %q`, c.Path)
	}
	if !slices.Contains([]string{"GET", "HEAD", "OPTIONS", "POST", "PUT"}, c.Method) {
		return invalid(prefix+"method", "must be GET, HEAD, OPTIONS, POST or PUT, not %q", c.Method)
	}
	if c.ExpectStatus != 0 && (c.ExpectStatus < 100 || c.ExpectStatus > 599) {
		return invalid(prefix+"expect_status", "must be 100 to 599, not %d", c.ExpectStatus)
	}
	return cmp.Or(validateLength(prefix+"expect_body", c.ExpectBody, maxExpectBodyBytes), validateHeaders(prefix+"headers", c.Headers))
}

func validateHeaders(field string, headers map[string]string) error {
	if err := validateCount(field, len(headers), maxHeaders); err != nil {
		return err
	}
	seen := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		canonical := textproto.CanonicalMIMEHeaderKey(name)
		if other, ok := seen[canonical]; ok {
			return invalid(field, "%q and %q are the same header", other, name)
		}
		seen[canonical] = name
		if name == "" || len(name) > maxHeaderNameBytes || strings.ContainsFunc(name, notTokenRune) {
			return invalid(field, "%q is not a header name of at most %d bytes", name, maxHeaderNameBytes)
		}
		if reason := forbiddenHeader(name); reason != "" {
			return invalid(field, "%q is not allowed: %s", name, reason)
		}
		if canonical == "Host" && strings.ContainsFunc(headers[name], notHostRune) {
			return invalid(field, `Host must be a name or an address with an optional port, such as "shop.example", not %.300q`, headers[name])
		}
		if err := validateText(fmt.Sprintf("%s[%q]", field, name), headers[name], 0, maxHeaderValueBytes); err != nil {
			return err
		}
	}
	return nil
}

// notTokenRune reports whether a header name can't contain r; see RFC 9110, section 5.6.2.
func notTokenRune(r rune) bool {
	return !isAlphanumeric(r) && !strings.ContainsRune("!#$%&'*+-.^_`|~", r)
}

func notHostRune(r rune) bool { return !isAlphanumeric(r) && !strings.ContainsRune("-._:[]", r) }

// forbiddenHeader returns why health checks must not send a header, or "" if they may.
func forbiddenHeader(name string) string {
	switch textproto.CanonicalMIMEHeaderKey(name) {
	case "Authorization", "Proxy-Authorization", "Cookie":
		return "every client that can read the registry could see the secret; serve the path without authentication"
	case "Connection", "Content-Length", "Expect", "Http2-Settings", "Keep-Alive", "Proxy-Authenticate", "Proxy-Connection",
		"Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return "the registry controls the connection"
	default:
		return ""
	}
}
