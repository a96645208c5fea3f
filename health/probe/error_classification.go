package probe

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/musterhq/muster/mtls"
)

// Outcome classifies the result of a probe.
type Outcome uint8

const (
	// Error means that the probe could not run, for a reason on this node: no free file
	// descriptors, or a canceled context. It says nothing about the instance.
	Error Outcome = iota

	// Passed means that the instance responded as the check expects.
	Passed

	// Warning means that the instance works, but is overloaded (HTTP status 429).
	Warning

	// Failed means that the instance gave a wrong response or closed the connection.
	Failed

	// Refused means that nothing listens at the instance's address.
	Refused

	// Timeout means that there was no response in time, or no route to the instance.
	// The network may be the cause.
	Timeout

	// Forbidden means that the [Guard] does not allow the address.
	// Like Error, it says nothing about the instance. Unlike Error, it lasts.
	Forbidden
)

// Outcomes lists all outcomes.
var Outcomes = []Outcome{Error, Passed, Warning, Failed, Refused, Timeout, Forbidden}

// Conclusive reports whether the outcome says something about the instance.
func (o Outcome) Conclusive() bool { return o != Error && o != Forbidden }

// Good reports whether the instance works.
func (o Outcome) Good() bool { return o == Passed || o == Warning }

// String returns the outcome in lower case, as in metrics.
func (o Outcome) String() string {
	if int(o) >= len(Outcomes) {
		return "unknown"
	}
	return [...]string{"error", "passed", "warning", "failed", "refused", "timeout", "forbidden"}[o]
}

// Result is the result of a probe.
type Result struct {
	Outcome Outcome
	Output  string // a short explanation such as "200 OK"; never contains text from the instance
}

// explain returns the outcome and the output for an error of a probe.
func explain(err error, t *Target) Result {
	if forbidden, ok := errors.AsType[*ForbiddenError](err); ok {
		return Result{Outcome: Forbidden, Output: forbidden.Error()}
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return Result{Outcome: Timeout, Output: fmt.Sprintf("host name %s does not resolve", t.Address)}
		}
		return Result{Outcome: Timeout, Output: fmt.Sprintf("DNS lookup for %s failed", t.Address)}
	}
	if isTimeout(err) {
		return Result{Outcome: Timeout, Output: fmt.Sprintf("no response within %v", t.timeout())}
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		switch errno {
		case syscall.ECONNREFUSED, windowsRefused:
			return Result{Outcome: Refused, Output: "connection refused"}
		case syscall.ECONNRESET, syscall.EPIPE, syscall.ECONNABORTED, windowsReset, windowsAborted:
			return Result{Outcome: Failed, Output: "connection reset before a response was received"}
		case syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.EHOSTDOWN,
			windowsHostUnreachable, windowsNetUnreachable, windowsHostDown:
			return Result{Outcome: Timeout, Output: "no route to host"}
		default:
			return Result{Outcome: Error, Output: "this node cannot run the check: " + errno.Error()}
		}
	}
	if isClosed(err) {
		return Result{Outcome: Failed, Output: "connection closed before the response was complete"}
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return Result{Outcome: Error, Output: err.Error()}
	}
	if _, ok := errors.AsType[x509.SystemRootsError](err); ok {
		return Result{Outcome: Error, Output: "this node has no root certificates"}
	}
	if certificate, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		if errors.Is(err, mtls.ErrOtherIdentity) {
			return Result{Outcome: Failed, Output: "TLS: " + mtls.ErrOtherIdentity.Error()}
		}
		return Result{Outcome: Failed, Output: "TLS: " + explainCertificate(certificate)}
	}
	if t.Check.TLS || t.Identity != "" {
		return Result{Outcome: Failed, Output: "TLS handshake failed or the response was invalid"}
	}
	return Result{Outcome: Failed, Output: "invalid response"}
}

func isTimeout(err error) bool {
	if network, ok := errors.AsType[net.Error](err); ok && network.Timeout() {
		return true
	}
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// isClosed reports whether an error means that the connection was closed without a reset.
func isClosed(err error) bool {
	endOfData := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return endOfData || errors.Is(err, net.ErrClosed)
}

func explainCertificate(err error) string {
	if name, ok := errors.AsType[x509.HostnameError](err); ok {
		return "the certificate is not valid for " + name.Host
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "the certificate is signed by an unknown CA"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "the certificate has expired or is not yet valid"
	}
	return "invalid certificate"
}

// Sockets on Windows fail with these numbers instead of the constants of package syscall.
// No other system uses these numbers.
const (
	windowsNetUnreachable  syscall.Errno = 10051
	windowsAborted         syscall.Errno = 10053
	windowsReset           syscall.Errno = 10054
	windowsRefused         syscall.Errno = 10061
	windowsHostDown        syscall.Errno = 10064
	windowsHostUnreachable syscall.Errno = 10065
)
