package mtls

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"

	"github.com/musterhq/muster/internal/escape"
)

// ErrRefused means that the access rules of a service do not allow the caller.
var ErrRefused = errors.New("access denied")

// ErrOtherIdentity means that the address of an instance belongs to another service.
var ErrOtherIdentity = errors.New("instance presented the identity of a different service")

// Refusal returns an [ErrRefused]. The caller is "" if it has no identity.
func Refusal(caller, service string) error {
	caller = cmp.Or(caller, "a caller without an identity")
	return fmt.Errorf("%w: %s is not allowed to call %s; see '%s'",
		ErrRefused, caller, service, escape.Command("muster access %s", service))
}

// The protocols that a caller offers besides muster/1.
// A server such as nginx refuses the handshake if it knows none of the offered protocols.
const (
	HTTP1 = "http/1.1"
	HTTP2 = "h2"
)

// Dial gets the certificate, calls connect, and then does what [Identity.Secure] does. An instance
// must not get a connection that stays silent while the caller waits for its certificate.
func (id *Identity) Dial(ctx context.Context, connect func() (net.Conn, error), service, inner string) (*Conn, error) {
	waiting, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := id.Await(waiting); err != nil {
		return nil, err
	}
	raw, err := connect()
	if err != nil {
		return nil, err
	}
	return id.Secure(ctx, raw, service, inner)
}

// Secure starts mutual TLS on a new connection to an instance of a service. inner is [HTTP1] or
// [HTTP2]. After an error, the connection is closed, and the application has not seen it. The error
// can be an [ErrRefused] or an [ErrNoCertificate]. Secure does not wait for a certificate.
func (id *Identity) Secure(ctx context.Context, raw net.Conn, service, inner string) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	c := &Conn{raw: raw}
	if s := id.State(); !s.isValid() {
		c.reset()
		return nil, id.noCertificateError(s)
	}

	keepOpen := context.AfterFunc(ctx, c.reset)
	err := id.handshake(ctx, c, service, inner)
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		err = fmt.Errorf("instance is registered with mTLS but responded in plaintext: %w", err)
	}
	if !keepOpen() {
		err = &net.OpError{Op: "dial", Net: "tcp", Addr: raw.RemoteAddr(), Err: ctx.Err()}
	}
	if err != nil {
		_ = raw.Close()
		id.handshakeFailed(err)
		return nil, fmt.Errorf("mTLS handshake: %w", err)
	}
	return c, nil
}

func (id *Identity) handshake(ctx context.Context, c *Conn, service, inner string) error {
	secure := tls.Client(c.raw, &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		NextProtos:                  []string{protocol, inner},
		DynamicRecordSizingDisabled: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &id.State().Certificate.Pair, nil
		},

		InsecureSkipVerify: true, // VerifyConnection compares the identity instead of a host name.
		VerifyConnection: func(s tls.ConnectionState) error {
			peer, err := id.verify(ctx, s.PeerCertificates, x509.ExtKeyUsageServerAuth)
			if err == nil && peer.Name != service {
				mismatch := fmt.Errorf("%w: got %s, expected %s", ErrOtherIdentity, peer.Name, service)
				return &tls.CertificateVerificationError{Err: mismatch}
			}
			return err
		},
	})
	if err := secure.HandshakeContext(ctx); err != nil {
		return err
	}
	if hasStatus := c.setTLS(secure); !hasStatus {
		return nil
	}

	var status [1]byte
	if _, err := io.ReadFull(secure, status[:]); err != nil {
		return err
	}
	switch status[0] {
	case statusAccepted:
		return nil
	case statusRefused:
		return Refusal(id.name, service)
	default:
		return fmt.Errorf("the instance's mTLS listener cannot connect to the application: %w", syscall.ECONNREFUSED)
	}
}
