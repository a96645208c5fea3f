package apiclient

import (
	"errors"
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
)

// IsOutage reports whether a request has failed because the registry is down, which means that no
// node could be reached, or that none has a leader. This is the only definition of an outage.
//
// A node that refuses a request is not down, whether it lacks room or the client lacks a
// permission. A response without an error code comes from a load balancer, which says with a 5xx
// status or with 404 that it has no node.
func IsOutage(err error) bool {
	problem, isResponse := errors.AsType[*api.Problem](err)
	switch {
	case err == nil, IsCredentialError(err), errors.Is(err, ErrTooLarge):
		return false
	case !isResponse:
		return true
	case problem.Code == "":
		return problem.Status >= http.StatusInternalServerError || problem.Status == http.StatusNotFound
	}
	return isCutOff(err) || problem.Code == api.CodeTimeout // The node has waited for a leader or a quorum.
}

// IsTemporary reports whether a request that has failed is worth repeating soon, because of an
// outage or of a refusal such as an overload.
func IsTemporary(err error) bool {
	problem, isResponse := errors.AsType[*api.Problem](err)
	isBusy := isResponse && (problem.Code.Retryable() || problem.Status == http.StatusTooManyRequests)
	return isBusy || IsOutage(err)
}

// outageAfter is how long requests must fail before the registry counts as down. An election takes
// less.
const outageAfter = 5 * time.Second

// OutageDetector tells an outage of the registry from an election or a single failed request. The
// zero value is ready for use. It is not safe for concurrent use.
type OutageDetector struct {
	failingSince time.Time // zero unless the last request has failed because of an outage
}

// Observe takes the result of a request, and reports whether [IsOutage] has been true for long
// enough.
func (d *OutageDetector) Observe(err error) (isDown bool) {
	switch {
	case !IsOutage(err):
		d.failingSince = time.Time{}
		return false
	case d.failingSince.IsZero():
		d.failingSince = time.Now()
	}
	return time.Since(d.failingSince) >= outageAfter
}
