// Package workloadapi serves a service's certificate on a Unix socket, implementing the
// FetchX509SVID and FetchX509Bundles methods of the SPIFFE Workload API. Any process that can open
// the socket can obtain the private key.
//
// This package is part of the muster command. It is not a stable API.
package workloadapi

import (
	"context"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/mtls"
)

// Start serves an identity at a path, with mode 0600.
// The caller must call stop, which removes the socket.
func Start(ctx context.Context, id *mtls.Identity, path string) (stop func(), _ error) {
	l, err := listen(ctx, path)
	if err != nil {
		return nil, err
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true))
	workload.RegisterSpiffeWorkloadAPIServer(s, &server{id: id})
	go func() { _ = s.Serve(l) }() // It returns when it is stopped.
	return func() {
		s.Stop()
		_ = l.Close() // in case Serve has not begun yet
	}, nil
}

// listen opens the socket. It replaces a socket that a killed process has left, but no other file.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if conn, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
			_ = conn.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			_ = os.Remove(path) // If that fails, so does Listen.
		}
	}

	// Without this mask, other users could connect before Chmod.
	oldMask := syscall.Umask(0o077)
	defer syscall.Umask(oldMask)
	l, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

type server struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	id *mtls.Identity
}

func (s *server) FetchX509SVID(
	_ *workload.X509SVIDRequest,
	stream grpc.ServerStreamingServer[workload.X509SVIDResponse],
) error {
	return s.follow(stream.Context(), func(c *auth.ServiceCertificate) error {
		key, err := x509.MarshalPKCS8PrivateKey(c.Pair.PrivateKey)
		if err != nil {
			return err
		}
		svid := &workload.X509SVID{
			SpiffeId:    c.Pair.Leaf.URIs[0].String(),
			X509Svid:    slices.Concat(c.Pair.Certificate...),
			X509SvidKey: key,
			Bundle:      bundleOf(c),
		}
		return stream.Send(&workload.X509SVIDResponse{Svids: []*workload.X509SVID{svid}})
	})
}

func (s *server) FetchX509Bundles(
	_ *workload.X509BundlesRequest,
	stream grpc.ServerStreamingServer[workload.X509BundlesResponse],
) error {
	return s.follow(stream.Context(), func(c *auth.ServiceCertificate) error {
		trustDomain := "spiffe://" + c.Pair.Leaf.URIs[0].Host
		bundles := map[string][]byte{trustDomain: bundleOf(c)}
		return stream.Send(&workload.X509BundlesResponse{Bundles: bundles})
	})
}

// follow sends the current certificate and each new one, until the call ends.
func (s *server) follow(ctx context.Context, send func(*auth.ServiceCertificate) error) error {
	// The standard requires this header. An attacker who tricks another process into sending a
	// request usually can't set it.
	if !slices.Equal(metadata.ValueFromIncomingContext(ctx, "workload.spiffe.io"), []string{"true"}) {
		return status.Error(codes.InvalidArgument, "missing required header workload.spiffe.io: true")
	}
	if err := s.id.Await(ctx); err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	for c := range s.id.Certificates(ctx) {
		if err := send(c); err != nil {
			return err
		}
	}
	return status.FromContextError(ctx.Err()).Err()
}

func bundleOf(c *auth.ServiceCertificate) (bundle []byte) {
	for _, root := range c.Roots {
		bundle = append(bundle, root.Raw...)
	}
	return bundle
}
