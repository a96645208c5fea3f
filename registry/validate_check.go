package registry

import (
	"fmt"
	"maps"
	"net/textproto"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// The lowest and the highest status code of HTTP; see RFC 9110, section 15.
const (
	minHTTPStatus = 100
	maxHTTPStatus = 599
)

// validate checks the definition of a check. Errors name their field with the prefix, such as
// "checks[0].".
func (c *Check) validate(prefix string) error {
	nameBytes := maxCheckNameBytes
	if c.Consul != nil {
		nameBytes = MaxConsulCheckIDBytes
	}
	if err := c.validateType(prefix); err != nil {
		return err
	}
	if err := validateText(prefix+"name", c.Name, 1, nameBytes); err != nil {
		return err
	}
	if err := validateDeregisterAfter(prefix+"deregister_after", c.DeregisterAfter); err != nil {
		return err
	}
	return c.Consul.validate(prefix, c)
}

// validateType checks the type and the fields that depend on it.
func (c *Check) validateType(prefix string) error {
	if !slices.Contains(CheckTypes(), c.Type) {
		return invalid(prefix+"type", "must be %s, not %q", describeCheckTypes(), c.Type)
	}
	if err := c.validateHTTPFields(prefix); err != nil {
		return err
	}
	if err := c.validateGRPCFields(prefix); err != nil {
		return err
	}
	if err := c.validateTLSFields(prefix); err != nil {
		return err
	}
	if c.IsProbe() {
		return c.validateProbe(prefix)
	}
	return c.validateTTLCheck(prefix)
}

// describeCheckTypes lists the types for an error message: "a", "b" or "c".
func describeCheckTypes() string {
	var quoted []string
	for _, checkType := range CheckTypes() {
		quoted = append(quoted, strconv.Quote(string(checkType)))
	}
	last := len(quoted) - 1
	return strings.Join(quoted[:last], ", ") + " or " + quoted[last]
}

// hasNoEffect returns the error for a field that the type of the check does not use. If such a
// field were accepted, it would look as if it had an effect.
func (c *Check) hasNoEffect(field string) error {
	return invalid(field, "has no effect on checks of type %q", c.Type)
}

func (c *Check) validateHTTPFields(prefix string) error {
	switch {
	case c.Type == CheckHTTP:
		return c.validateHTTP(prefix)
	case c.Path != "":
		return c.hasNoEffect(prefix + "path")
	case c.Method != "":
		return c.hasNoEffect(prefix + "method")
	case len(c.Headers) > 0:
		return c.hasNoEffect(prefix + "headers")
	case c.ExpectStatus != 0:
		return c.hasNoEffect(prefix + "expect_status")
	case c.ExpectBody != "":
		return c.hasNoEffect(prefix + "expect_body")
	}
	return nil
}

func (c *Check) validateGRPCFields(prefix string) error {
	switch {
	case c.Type == CheckGRPC:
		return validateText(prefix+"grpc_service", c.GRPCService, 0, maxGRPCServiceBytes)
	case c.GRPCService != "":
		return c.hasNoEffect(prefix + "grpc_service")
	}
	return nil
}

func (c *Check) validateTLSFields(prefix string) error {
	canUseTLS := c.Type == CheckHTTP || c.Type == CheckGRPC
	switch {
	case c.TLS && !canUseTLS:
		return c.hasNoEffect(prefix + "tls")
	case c.TLSSkipVerify && !c.TLS:
		return invalid(prefix+"tls_skip_verify", "has no effect unless tls is enabled")
	}
	return nil
}

// validateTTLCheck checks the TTL, and refuses the fields that say where and when a probe runs.
func (c *Check) validateTTLCheck(prefix string) error {
	if err := c.validateTTL(prefix + "ttl"); err != nil {
		return err
	}
	switch {
	case c.Port != 0:
		return c.hasNoEffect(prefix + "port")
	case c.Interval != 0:
		return c.hasNoEffect(prefix + "interval")
	case c.Timeout != 0:
		return c.hasNoEffect(prefix + "timeout")
	case c.Rise != 0:
		return c.hasNoEffect(prefix + "rise")
	case c.Fall != 0:
		return c.hasNoEffect(prefix + "fall")
	}
	return nil
}

// validateTTL allows more for a check of Consul's API: a longer TTL, or none at all.
func (c *Check) validateTTL(field string) error {
	// A TTL that is too short gets the error of the native range, which names the minimum.
	tooShort := c.TTL != 0 && c.TTL < Duration(minLeaseTTL)
	if c.Consul != nil && !tooShort {
		return validateRange(field, c.TTL, 0, Duration(maxConsulTTL))
	}
	return validateRange(field, c.TTL, Duration(minLeaseTTL), Duration(maxLeaseTTL))
}

// validateProbe checks the fields that say where and when a probe runs, and refuses a TTL.
func (c *Check) validateProbe(prefix string) error {
	const shortest, longest = Duration(minCheckInterval), Duration(maxCheckInterval)
	if err := validateRange(prefix+"port", c.Port, 0, maxPort); err != nil {
		return err
	}
	if err := validateRange(prefix+"interval", c.Interval, shortest, longest); err != nil {
		return err
	}
	if err := c.validateTimeout(prefix + "timeout"); err != nil {
		return err
	}
	if err := validateRange(prefix+"rise", c.Rise, 1, maxCheckThreshold); err != nil {
		return err
	}
	if err := validateRange(prefix+"fall", c.Fall, 1, maxCheckThreshold); err != nil {
		return err
	}
	if c.TTL != 0 {
		return c.hasNoEffect(prefix + "ttl")
	}
	return nil
}

// validateTimeout allows more for a check of Consul's API: a timeout that exceeds the interval.
func (c *Check) validateTimeout(field string) error {
	if c.Consul != nil {
		return validateRange(field, c.Timeout, 1, Duration(MaxCheckTimeout))
	}
	if longest := min(c.Interval, Duration(MaxCheckTimeout)); c.Timeout <= 0 || c.Timeout > longest {
		return invalid(field,
			"must be positive and at most %v (the lesser of the check interval and %v), not %v",
			longest, Duration(MaxCheckTimeout), c.Timeout)
	}
	return nil
}

func (c *Check) validateHTTP(prefix string) error {
	if err := validateText(prefix+"path", c.Path, 1, maxCheckPathBytes); err != nil {
		return err
	}
	if !isRequestPath(c.Path) {
		return invalid(prefix+"path", `must be a percent-encoded path such as "/health?deep=1", not %q`, c.Path)
	}
	if !slices.Contains([]string{"GET", "HEAD", "OPTIONS", "POST", "PUT"}, c.Method) {
		return invalid(prefix+"method", "must be GET, HEAD, OPTIONS, POST or PUT, not %q", c.Method)
	}
	if c.ExpectStatus != 0 {
		if err := validateRange(prefix+"expect_status", c.ExpectStatus, minHTTPStatus, maxHTTPStatus); err != nil {
			return err
		}
	}
	if err := validateLength(prefix+"expect_body", c.ExpectBody, maxExpectBodyBytes); err != nil {
		return err
	}
	return validateHeaders(prefix+"headers", c.Headers)
}

// isRequestPath reports whether s is a percent-encoded path with an optional query, but without a
// host or a fragment.
func isRequestPath(s string) bool {
	if !strings.HasPrefix(s, "/") || strings.ContainsAny(s, " #") {
		return false
	}
	_, err := url.ParseRequestURI(s)
	return err == nil
}

func validateHeaders(field string, headers map[string]string) error {
	if err := validateCount(field, len(headers), maxHeaders); err != nil {
		return err
	}
	seen := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		canonical := textproto.CanonicalMIMEHeaderKey(name)
		if other, ok := seen[canonical]; ok {
			return invalid(field, "%q and %q are duplicates; header names are case-insensitive", other, name)
		}
		seen[canonical] = name

		isToken := name != "" && !strings.ContainsFunc(name, notTokenRune)
		if !isToken || len(name) > maxHeaderNameBytes {
			return invalid(field, "invalid header name %q: must be an HTTP token of at most %d bytes",
				name, maxHeaderNameBytes)
		}
		if reason := forbiddenHeader(name); reason != "" {
			return invalid(field, "header %q is not allowed: %s", name, reason)
		}
		if canonical == "Host" && strings.ContainsFunc(headers[name], notHostRune) {
			return invalid(field, `the Host header must be a host name or IP address with an optional port, `+
				`such as "shop.example", not %.300q`, headers[name])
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
		return "its value would be visible to any client that can read the registry; " +
			"serve the health endpoint without authentication"
	case "Connection", "Content-Length", "Expect", "Http2-Settings", "Keep-Alive", "Proxy-Authenticate",
		"Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return "connection-level headers are set by the health checker"
	default:
		return ""
	}
}
