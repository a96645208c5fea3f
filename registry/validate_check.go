package registry

import (
	"cmp"
	"fmt"
	"maps"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
)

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
