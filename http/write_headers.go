package http

import (
	nethttp "net/http"
	"strconv"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/operation"
)

const (
	ifMatch     = "If-Match"
	ifNoneMatch = "If-None-Match"
)

// precondition returns the precondition of a write: If-Match: "<modify_index>", or If-None-Match:
// *. Other forms that HTTP allows, such as lists, are refused, because a client that sends them
// expects them to be checked.
func precondition(r *nethttp.Request) (operation.Precondition, error) {
	var p operation.Precondition
	match := r.Header.Values(ifMatch)
	none := r.Header.Values(ifNoneMatch)
	switch {
	case len(match) > 0 && len(none) > 0:
		return p, invalid(ifMatch, "cannot be combined with %s", ifNoneMatch)
	case len(none) > 0:
		if len(none) > 1 || none[0] != "*" {
			return p, invalid(ifNoneMatch, "must be *, not %q", strings.Join(none, ", "))
		}
		p.Absent = true
	case len(match) > 0:
		index, ok := parseETag(match[0])
		if !ok || len(match) > 1 {
			return p, invalid(ifMatch, `must be a single modify_index value in double quotes, such as "42"; got %q`,
				strings.Join(match, ", "))
		}
		p.Match = index
	}
	return p, nil
}

func parseETag(etag string) (uint64, bool) {
	text, opened := strings.CutPrefix(etag, `"`)
	text, closed := strings.CutSuffix(text, `"`)
	quoted := opened && closed
	index, err := strconv.ParseUint(text, 10, 64)
	isIndex := err == nil && index > 0
	return index, quoted && isIndex
}

// refuseHeaders returns an error if a request has one of the headers, which would have no effect.
func refuseHeaders(r *nethttp.Request, headers ...string) error {
	for _, header := range headers {
		if len(r.Header.Values(header)) > 0 {
			return invalid(header, "has no effect on this request; omit it")
		}
	}
	return nil
}

func idempotencyKey(r *nethttp.Request) (string, error) {
	keys := r.Header.Values(api.HeaderIdempotencyKey)
	if len(keys) == 0 {
		return "", nil
	}
	if len(keys) > 1 || keys[0] == "" {
		return "", invalid(api.HeaderIdempotencyKey, "must be a single non-empty key, such as a UUID")
	}
	return keys[0], nil
}
