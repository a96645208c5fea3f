package client

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// maxNameLength is the limit for [Config.Name] in bytes.
const maxNameLength = 128

// Config configures a [Client]. With the zero value, the client takes its addresses and credentials
// from the same environment variables as the command line.
type Config struct {
	// Addrs are the addresses of some nodes of one cluster, such as http://127.0.0.1:7300. Without
	// a scheme, HTTP is used, or HTTPS if there is a CAFile or a TLSDir. The client discovers the
	// other nodes, but watches there only if the configured ones fail. So list all nodes that should
	// share the load, including read replicas. An address may also be that of a load balancer, with
	// a path prefix: https://tools.example/muster.
	//
	// The default is the environment variable MUSTER_ADDR, with commas between the addresses, or else
	// 127.0.0.1:7300.
	Addrs []string

	// InOrder makes the client try the nodes in the order of Addrs. By default the order is random,
	// so that the clients spread over the nodes.
	InOrder bool

	// Token is the secret of a token for a secure cluster, and TokenFile is a file that contains
	// one. The client notices when the file changes. Set at most one of them. Unless TLSDir is set,
	// the default is the environment variable MUSTER_TOKEN_FILE, or else MUSTER_TOKEN. With a
	// token, addresses on other machines must use HTTPS.
	Token, TokenFile string

	// CAFile is a file with the cluster's CA certificates. TLSDir is the TLS directory of an
	// operator, whose certificate has all permissions; applications should use a token. The client
	// notices when the files change. If neither these nor TLSConfig nor Transport are set, the
	// defaults are the environment variables MUSTER_CA_FILE and MUSTER_TLS_DIR.
	CAFile, TLSDir string

	// Identity is the service as which this application calls and is called with mutual TLS; see
	// docs/guides/mutual-tls.md. It needs a secure cluster, and a token with the permission
	// identity. The client gets a certificate and renews it. Packages mesh and grpcresolver call with
	// it. Servers use [Client.Listener].
	Identity string

	// IdentityDir is a directory in which the client keeps tls.crt, tls.key and ca.crt for its
	// identity. With it and a CacheFile, the application can start while the registry is down. Each
	// client needs its own. If empty, the key is only in memory.
	IdentityDir string

	// RefusePlain makes [Client.Listener] accept only mutual TLS, even while the access rules are not
	// enforced. It needs an Identity.
	RefusePlain bool

	// Name identifies the client in the result of a drain, if the client has not acknowledged a
	// deregistration. It can have 128 bytes. By default it consists of the host name, the process
	// id and a random part.
	Name string

	// Caller is the name of this application in the registry's lists of calls and watchers. It has
	// the form of a service's name. By default it is the Identity, the first service that the
	// client has registered, or else the name of the executable.
	Caller string

	// CacheFile is a file for the cache, so that the application can start while the registry is
	// down. Its directory must exist. Each client needs its own file. If empty, the cache is only
	// in memory.
	CacheFile string

	// Timeout limits Discover, DiscoverWith and Report if their context has no deadline. 0 means 10 s.
	// It does not limit [Client.Register].
	Timeout time.Duration

	// Linger is how long a service is still watched after its last use. 0 means 2 minutes.
	Linger time.Duration

	// Logger receives a warning when the registry becomes unavailable, again once a minute while that
	// lasts, and a message when it recovers. It also receives other problems that no call returns, and
	// changes of the credential files. If nil, the client uses [slog.Default]. To log nothing, use
	// [slog.DiscardHandler].
	Logger *slog.Logger

	// TracerProvider records a span for each call that asks a node, but none for heartbeats and
	// watches. If nil, the client uses the global provider of OpenTelemetry, which records nothing
	// until the application sets one.
	TracerProvider trace.TracerProvider

	// TLSConfig is used for addresses with https, for example for certificates of your own. It
	// can't be combined with Transport.
	TLSConfig *tls.Config

	// Transport sends the requests. If nil, the client uses a transport of its own, with HTTP/1.
	// Only that one limits the dials to each node, which helps if many clients start together. A
	// transport with HTTP/2 needs pings to notice dead connections: see [http.HTTP2Config].
	Transport http.RoundTripper

	commandSlot //nolint:unused // apiclient.CommandOf reaches it through a promoted method.
}

// commandSlot keeps the name of the embedded field unexported.
type commandSlot = apiclient.CommandSlot //nolint:unused // see its field

// validate returns all errors in the configuration.
func (c Config) validate() error {
	var errs []error
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf("config: "+format, args...)) }
	if len(c.Addrs) == 0 {
		for _, address := range defaultAddrs() {
			if _, err := apiclient.ParseAddress(address); err != nil {
				fail("%s: %w", apiclient.EnvAddr, err)
			}
		}
	}
	for n, address := range c.Addrs {
		if _, err := apiclient.ParseAddress(address); err != nil {
			fail("Addrs[%d]: %w", n, err)
		}
	}
	if len(c.Name) > maxNameLength {
		fail("Name has %d bytes; the maximum is %d", len(c.Name), maxNameLength)
	}
	if strings.HasPrefix(c.Name, "node:") {
		fail("Name is %q, but the prefix node: is reserved", c.Name)
	}
	if c.configuresTLS() && c.Transport != nil {
		fail("CAFile, TLSDir and TLSConfig have no effect together with Transport: " +
			"set the TLSClientConfig of the transport")
	}
	if c.Token != "" && c.TokenFile != "" {
		fail("Token and TokenFile exclude each other")
	}
	if c.Caller != "" && !registry.ValidName(c.Caller) {
		fail("Caller is %q, but must be valid as the name of a service, such as web-shop", c.Caller)
	}
	needsIdentity := c.IdentityDir != "" || c.RefusePlain
	if c.Identity != "" || needsIdentity {
		if err := registry.ValidateIdentity("Identity", registry.FoldName(c.Identity)); err != nil {
			fail("%w", err)
		}
	}
	if c.Timeout < 0 {
		fail("Timeout is negative: %s", c.Timeout)
	}
	if c.Linger < 0 {
		fail("Linger is negative: %s", c.Linger)
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	if len(c.Addrs) == 0 {
		c.Addrs = defaultAddrs()
	}
	c.Name = cmp.Or(c.Name, defaultName())
	c.Identity = registry.FoldName(c.Identity)
	c.Caller = cmp.Or(c.Caller, c.Identity)
	hasToken := c.Token != "" || c.TokenFile != ""
	if !hasToken && c.TLSDir == "" {
		c.Token = os.Getenv(apiclient.EnvToken)
		c.TokenFile = os.Getenv(apiclient.EnvTokenFile)
	}
	if !c.configuresTLS() && c.Transport == nil {
		c.CAFile = os.Getenv(apiclient.EnvCAFile)
		c.TLSDir = os.Getenv(apiclient.EnvTLSDir)
	}
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Linger = cmp.Or(c.Linger, defaultLinger)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.TracerProvider = cmp.Or(c.TracerProvider, otel.GetTracerProvider())
	return c
}

func (c Config) configuresTLS() bool {
	hasFiles := c.CAFile != "" || c.TLSDir != ""
	return hasFiles || c.TLSConfig != nil
}

func defaultAddrs() []string {
	return strings.Split(cmp.Or(os.Getenv(apiclient.EnvAddr), apiclient.DefaultAddr), ",")
}

func defaultName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	suffix := fmt.Sprintf(":%d:%s", os.Getpid(), rand.Text()[:8])
	return host[:min(len(host), maxNameLength-len(suffix))] + suffix
}
