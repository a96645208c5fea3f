package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node"
)

// openTLS reads the TLS directory of a secure node.
func (s *Server) openTLS() (err error) {
	s.tls, err = s.config.OpenTLS()
	return err
}

// OpenTLS reads and checks the TLS directory, and logs warnings about who has access. It returns
// nil for an insecure node. It changes no files, so it also works while the node runs. The
// configuration needs a logger.
func (c Config) OpenTLS() (*auth.NodeDir, error) {
	if c.Insecure {
		c.Logger.Warn("running without TLS or authentication",
			"hint", c.nameOf("Insecure")+" lets anyone who can reach this node read and modify the registry")
	}
	if c.TLSDir == "" {
		return nil, nil
	}
	if c.DNSAddr != "" && len(c.Public) == 0 {
		c.Logger.Warn("DNS is enabled, but no service is public",
			"hint", "DNS queries are unauthenticated, so only public services can be resolved; "+
				"use "+c.nameOf("Public")+" to make a service readable by anyone")
	}

	dir, err := auth.OpenNodeDir(c.TLSDir, c.Logger)
	if errors.Is(err, os.ErrPermission) {
		// The directory may be /etc/muster, whose other files must not belong to the node.
		err = fmt.Errorf("%w; the node runs as user %d, so chown the certificates and keys to that user",
			err, os.Geteuid())
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.nameOf("TLSDir"), err)
	}
	return dir, nil
}

// access returns nil for an insecure node.
func (s *Server) access() *node.Access {
	if s.tls == nil {
		return nil
	}
	return &node.Access{
		Public:           s.config.Public,
		Identify:         s.tls.Identify,
		CertificateError: s.tls.Err,
		SignService: func(service, request string) (auth.IssuedCertificate, error) {
			ttl := cmp.Or(s.config.ServiceCertTTL, auth.DefaultServiceValidity)
			return s.tls.SignService(service, request, ttl)
		},
	}
}

// serveAPI serves HTTPS if the node is secure, and otherwise HTTP.
func (s *Server) serveAPI() error {
	if s.tls == nil {
		return s.http.Serve(s.listener)
	}
	return s.http.ServeTLS(s.listener, s.tls.APIConfig())
}

// URL returns the base URL of the API for clients.
func (s *Server) URL() string {
	if s.tls == nil {
		return "http://" + s.HTTPAddr()
	}
	return "https://" + s.HTTPAddr()
}

// reloadTLS reloads the TLS directory of a secure node at intervals, until ctx ends.
func (s *Server) reloadTLS(ctx context.Context) {
	for s.tls != nil && concurrent.SleepAligned(ctx, auth.ReloadInterval) {
		if s.tls.Reload(s.config.Logger) {
			s.fail("install new gossip keys", s.member.Gossip.UpdateKeys())
		}
	}
}
