package apiclient

import "time"

// outageAfter is how long requests must fail before the registry counts as down. An election takes
// less.
const outageAfter = 5 * time.Second

// OutageDetector tells an outage of the registry from an election or a single failed request. The
// zero value is ready for use. It is not safe for concurrent use.
type OutageDetector struct {
	failingSince time.Time // zero if the registry has responded to the last request
}

// Observe takes the result of a request, and reports whether the registry is down. Credential
// errors do not count, because waiting does not fix them.
func (d *OutageDetector) Observe(err error) (isDown bool) {
	switch {
	case err == nil, IsCredentialError(err):
		d.failingSince = time.Time{}
		return false
	case d.failingSince.IsZero():
		d.failingSince = time.Now()
	}
	return time.Since(d.failingSince) >= outageAfter
}
