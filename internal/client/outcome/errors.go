package outcome

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/mtls"
)

// OfDial judges the error of a dial or a handshake that the caller has not interrupted.
func OfDial(err error) Outcome {
	o := Outcome{Cause: causeOfDial(err), NoConnection: true, Err: err}
	if errno, ok := errors.AsType[syscall.Errno](err); ok && o.Cause == ConnectFailed {
		o.Detail = errno.Error()
	}
	return o
}

func causeOfDial(err error) Cause {
	is := func(target error) bool { return errors.Is(err, target) }
	lookup, isLookup := errors.AsType[*net.DNSError](err)
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	_, isWrongNetwork := errors.AsType[*net.AddrError](err)
	switch {
	case is(mtls.ErrRefused):
		return AccessDenied
	case is(mtls.ErrNoCertificate):
		return NoCertificate
	case isWrongNetwork, is(syscall.EMFILE), is(syscall.ENFILE), is(syscall.EADDRNOTAVAIL):
		return LocalError
	case isCertificate:
		return BadCertificate
	case auth.IsTLSError(err):
		return TLSAlert
	case isLookup && lookup.Timeout():
		return DNSTimeout
	case isLookup:
		return DNSError
	case isTimeout(err):
		return Timeout
	case is(syscall.ECONNREFUSED):
		return ConnectionRefused
	case is(syscall.EHOSTUNREACH), is(syscall.ENETUNREACH):
		return Unroutable
	default:
		return ConnectFailed
	}
}

// OfRoundTrip judges the error of a [pool.Conn] for a request that the caller has not interrupted.
func OfRoundTrip(err error) Outcome { return Outcome{Cause: causeOfRoundTrip(err), Err: err} }

func causeOfRoundTrip(err error) Cause {
	is := func(target error) bool { return errors.Is(err, target) }
	_, isNetwork := errors.AsType[*net.OpError](err)
	switch {
	case is(pool.ErrInvalidRequest):
		return InvalidRequest
	case is(pool.ErrStreamRefused):
		return StreamRefused
	case is(pool.ErrStreamReset):
		return StreamReset
	case auth.IsTLSError(err): // With TLS 1.3, a server rejects a certificate after the handshake.
		return TLSAlert
	case isNetwork, is(io.EOF), is(io.ErrUnexpectedEOF), is(io.ErrClosedPipe), is(pool.ErrStale):
		return ConnectionBroken
	case isTimeout(err):
		return Timeout
	default:
		return ProtocolError
	}
}

func isTimeout(err error) bool {
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return true
	}
	return errors.Is(err, context.DeadlineExceeded)
}
