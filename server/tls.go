package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/metric"
	"github.com/musterhq/muster/node"
)

// minServiceCertTTL leaves time for a renewal, although certificates have only whole seconds.
const minServiceCertTTL = 2 * time.Second

// validateAccess returns an error unless the node is secure, listens only on the loopback interface, or is insecure on
// purpose.
func (c Config) validateAccess() error {
	switch {
	case c.TLSDir != "" && c.Insecure:
		return errors.New("--tls-dir and --insecure exclude each other: a node is either secure or insecure")
	case c.ServiceCertTTL != 0 && c.ServiceCertTTL < minServiceCertTTL:
		return fmt.Errorf("--service-cert-ttl must be at least %s, not %s", minServiceCertTTL, c.ServiceCertTTL)
	case c.TLSDir != "":
		return c.Public.Validate("--public")
	case len(c.Public) > 0:
		return errors.New("--public needs --tls-dir: without it, everybody may read and change all services")
	}
	for _, b := range [][2]string{{"--http-addr", c.HTTPAddr}, {"--peer-addr", c.PeerAddr}, {"--gossip-addr", c.GossipAddr}} {
		if !c.Insecure && !IsLoopback(b[1]) {
			return fmt.Errorf("%s %s is not a loopback address, so everybody who reaches it could change the registry: "+
				"enable TLS and tokens with --tls-dir (see 'muster tls init --help'), or allow that with --insecure", b[0], b[1])
		}
	}
	if c.DNSAddr != "" && !c.Insecure && !IsLoopback(c.DNSAddr) {
		return fmt.Errorf("--dns-addr %s is not a loopback address, so everybody who reaches it could read the registry: "+
			"enable TLS and tokens with --tls-dir and --public, or allow that with --insecure", c.DNSAddr)
	}
	return nil
}

// IsLoopback reports whether a valid host:port is on the loopback interface.
// Of names, only localhost is: others can change.
func IsLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// openTLS reads the TLS directory of a secure node.
func (s *Server) openTLS() (err error) {
	s.tls, err = s.config.OpenTLS()
	return err
}

// OpenTLS reads and checks the TLS directory, and logs warnings about who has access. It returns nil for an insecure
// node. It changes no files, so it also works while the node runs. The configuration needs a logger.
func (c Config) OpenTLS() (*auth.NodeDir, error) {
	if c.Insecure {
		c.Logger.Warn("this node runs with --insecure: everybody who reaches its ports can read and change the registry")
	}
	if c.TLSDir == "" {
		return nil, nil
	}
	if c.DNSAddr != "" && len(c.Public) == 0 {
		c.Logger.Warn("DNS will answer for no service, because its queries have no token: name the services that everybody may read with --public")
	}
	dir, err := auth.OpenNodeDir(c.TLSDir, c.Logger)
	if errors.Is(err, os.ErrPermission) {
		err = fmt.Errorf("%w; the node runs as user %d, so run 'chown -R %[2]d %s'", err, os.Geteuid(), c.TLSDir)
	}
	if err != nil {
		return nil, fmt.Errorf("--tls-dir: %w", err)
	}
	return dir, nil
}

// access returns nil for an insecure node.
func (s *Server) access() *node.Access {
	if s.tls == nil {
		return nil
	}
	return &node.Access{
		Public: s.config.Public, Identify: s.tls.Identify, CertificateError: s.tls.Err,
		SignService: func(service, request string) (auth.IssuedCertificate, error) {
			return s.tls.SignService(service, request, cmp.Or(s.config.ServiceCertTTL, auth.DefaultServiceValidity))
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

// reloadTLS follows the files of a secure node until ctx ends.
func (s *Server) reloadTLS(ctx context.Context) {
	for s.tls != nil && concurrent.Sleep(ctx, auth.ReloadInterval) {
		if s.tls.Reload(s.config.Logger) {
			s.fail("use the new gossip keys", s.member.Gossip.UpdateKeys())
		}
	}
}

func (s *Server) certificateMetrics() []prometheus.Collector {
	if s.tls == nil {
		return nil
	}
	const name, help = "muster_certificate_expiry_time_seconds", "When a certificate in use expires, in seconds since 1970."
	return []prometheus.Collector{
		metric.Gauge(name, help, prometheus.Labels{"certificate": "node"},
			func() float64 { return float64(s.tls.Status().ExpiresAt.Unix()) }),
		metric.Gauge(name, help, prometheus.Labels{"certificate": "ca"},
			func() float64 { return float64(s.tls.Status().CAExpiresAt.Unix()) }),
		servicesCAMetric{s.tls},
	}
}

// servicesCAMetric has a value only while the node has a CA for services.
type servicesCAMetric struct{ dir *auth.NodeDir }

var servicesCAExpiry = prometheus.NewDesc("muster_services_ca_expiry_time_seconds",
	"When the CA that signs the certificates of services expires, in seconds since 1970. The labels have fingerprints of CAs.",
	[]string{"issuer", "trusted"}, nil)

func (servicesCAMetric) Describe(out chan<- *prometheus.Desc) { out <- servicesCAExpiry }

func (m servicesCAMetric) Collect(out chan<- prometheus.Metric) {
	if s := m.dir.Status().Services; s != nil {
		out <- prometheus.MustNewConstMetric(servicesCAExpiry, prometheus.GaugeValue, float64(s.ExpiresAt.Unix()), s.Issuer, strings.Join(s.Trusted, ","))
	}
}
