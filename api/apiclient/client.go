package apiclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/span"
)

// The SDK and the command line take their addresses from the environment variable EnvAddr,
// separated by commas. Without it, they use DefaultAddr.
const (
	EnvAddr     = "MUSTER_ADDR"
	DefaultAddr = "127.0.0.1:7300"
)

// Client sends calls to the nodes of one cluster. It sends writes to the leader first and asks
// nodes that failed last. It hedges: while a node is unresponsive, a call also asks the next one.
// It is safe for concurrent use.
type Client struct {
	endpoints   endpoints
	refresher   refresher
	session     session
	credentials *credentials
	outages     *outageLog
	userAgent   string
	timeout     time.Duration
	shortLived  bool
	http        *http.Client
	base        *http.Transport // has the settings for proxies and dials; nil if [Options.Transport] has another type
	dialer      *dialer         // nil for a pinned or short-lived client, and with [Options.Transport]
	open        context.Context // ends with Close
	markClosed  func()
	latencies   latencies
}

// Options configure a [Client]. Only Addresses is required.
type Options struct {
	Addresses    []string // see [New]
	ShuffleNodes bool     // shuffle the addresses, so that many clients spread over the nodes
	Pinned       bool     // use no other addresses, and do not hedge; see [Client.Pin]
	Session      bool     // reads never show older data than the client has already seen, on any node

	// ShortLived is for a command that exits after a few calls. Such a client sends all calls to
	// one node instead of sending writes to the leader, so the next command reads them at the same
	// address. Before a write, it also finds out which node works; see [Client.readyNodeFirst].
	ShortLived bool

	Timeout   time.Duration     // of [Retry] if the context has no deadline; 0 means 10 s
	TLS       *tls.Config       // for HTTPS, unless Transport is set
	Transport http.RoundTripper // nil for a transport of its own

	Credentials Credentials
	Logger      *slog.Logger // gets outages, refusals of the credentials, and changes of their files; may be nil
	NoOutageLog bool         // the Logger gets no outages, because the caller reports them itself
}

// New returns a client for the nodes at these addresses, which it asks in this order. An address is
// a base URL such as http://127.0.0.1:7300, or a host and a port for HTTP. It may be that of a load
// balancer, and end with a path prefix.
func New(addresses ...string) (*Client, error) { return NewWith(Options{Addresses: addresses}) }

// NewWith returns a client with options. If they name a CA, an address without a scheme is for
// HTTPS.
func NewWith(o Options) (*Client, error) {
	credentials, err := loadCredentials(o.Credentials, cmp.Or(o.Logger, slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	return newClient(o, credentials, nil)
}

// Pin returns a client for requests about the node at one address, with the [Credentials] of c.
// Other clients fail over to the leader if their nodes fail. The address counts as a discovered one
// unless c was configured with it.
func (c *Client) Pin(address string) (*Client, error) {
	return newClient(Options{Addresses: []string{address}, Pinned: true}, c.credentials, c.endpoints.configuredURLs())
}

// UsesTLS reports whether a configured address has the scheme https.
func (c *Client) UsesTLS() bool {
	return slices.ContainsFunc(c.endpoints.configured, func(n *endpoint) bool { return n.url.Scheme == "https" })
}

// newClient returns a client. The addresses that the user has configured are those of the options,
// unless others are given.
func newClient(o Options, credentials *credentials, configured []*url.URL) (*Client, error) {
	outageLogger := credentials.log
	if o.NoOutageLog {
		outageLogger = slog.New(slog.DiscardHandler)
	}
	c := &Client{
		endpoints:   endpoints{pinned: o.Pinned, check: credentials.checkAddress},
		refresher:   refresher{used: make(chan struct{}, 1), failed: make(chan struct{}, 1)},
		session:     session{ordered: o.Session},
		shortLived:  o.ShortLived,
		credentials: credentials,
		outages:     newOutageLog(outageLogger),
		userAgent:   userAgent(),
		timeout:     cmp.Or(o.Timeout, defaultTimeout),
		http: &http.Client{
			Transport: o.Transport,
			// Nodes never redirect. A redirect comes from a proxy, and following it would turn a
			// write into a read.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	c.open, c.markClosed = context.WithCancel(context.Background())
	nodes := &c.endpoints.configured
	for _, address := range o.Addresses {
		node, err := parseAddress(address, credentials.scheme())
		if err == nil {
			err = credentials.checkAddress(node)
		}
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(*nodes, func(n *endpoint) bool { return n.is(node) }) {
			*nodes = append(*nodes, &endpoint{url: node})
		}
	}
	if len(*nodes) == 0 {
		return nil, errors.New("no node address specified")
	}
	if o.ShuffleNodes {
		rand.Shuffle(len(*nodes), func(i, j int) { (*nodes)[i], (*nodes)[j] = (*nodes)[j], (*nodes)[i] })
	}
	if configured == nil {
		configured = c.endpoints.configuredURLs()
	}
	if o.Transport != nil {
		c.base, _ = o.Transport.(*http.Transport)
		return c, nil
	}
	if !o.Pinned && !o.ShortLived {
		c.dialer = &dialer{
			connect:  (&net.Dialer{Timeout: sharedDialTimeout}).DialContext,
			balancer: c.endpoints.mayBeBalancer(),
			open:     c.open,
			nodes:    map[string]*nodeDials{},
			changed:  make(chan struct{}),
		}
	}
	c.base = newTransport(o.TLS)
	if c.UsesTLS() {
		c.http.Transport = &tlsTransport{
			base:        c.base,
			credentials: credentials,
			configured:  configured,
			dialer:      c.dialer,
		}
	} else {
		c.http.Transport = c.dialer.attach(c.base)
	}
	return c, nil
}

// userAgent names the application, its user and the host, such as "muster (anna@bastion)". The
// registry shows it in the history of the instances that the client changes.
func userAgent() string {
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	user := cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), os.Getenv("USERNAME"), "uid"+strconv.Itoa(os.Getuid()))
	return strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return -1 // It would make the header invalid.
		}
		return c
	}, fmt.Sprintf("%s (%s@%s)", filepath.Base(os.Args[0]), user, host))
}

// Close closes idle connections. Later calls still work, but keep no connections open.
func (c *Client) Close() {
	c.markClosed()
	c.http.CloseIdleConnections()
}

// bracketedIPv4 matches a host that URLs do not allow.
// Manifests for both IP versions write [$(POD_IP)]:7300.
var bracketedIPv4 = regexp.MustCompile(`\[([0-9.]+)\]`)

// ParseAddress returns the base URL of a node, or an error if [New] would not accept the address.
func ParseAddress(address string) (*url.URL, error) { return parseAddress(address, "http") }

func parseAddress(address, defaultScheme string) (*url.URL, error) {
	text := bracketedIPv4.ReplaceAllString(strings.TrimSpace(address), "$1")
	if !strings.Contains(text, "://") {
		text = defaultScheme + "://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, fmt.Errorf("invalid node address %q: must be a URL such as http://127.0.0.1:7300", address)
	}
	u.Path = strings.TrimRight(u.Path, "/")
	u.RawPath = strings.TrimRight(u.RawPath, "/")
	if u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || u.User != nil {
		return nil, fmt.Errorf("invalid node address %q: must not contain user info, a query or a fragment", address)
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	if strings.HasSuffix(u.Host, ":") || (u.Port() != "" && (err != nil || port == 0)) {
		return nil, fmt.Errorf("invalid node address %q: port must be a number between 1 and 65535", address)
	}
	return u, nil
}

// roundTrip sends a request to a node and calls read with a successful response. It returns the
// headers of the response unless another cluster sent it.
func (c *Client) roundTrip(
	ctx context.Context, node *url.URL, call request, read func(*http.Response) error,
) (header http.Header, err error) {
	ctx, try := startTry(ctx, node, call)
	defer func() { span.End(try, Failure(err)) }()
	sent := c.credentials.current()
	header, err = c.roundTripWith(ctx, sent.token, node, call, read)
	hasNewCredentials := errors.Is(err, api.ErrUnauthorized) && c.credentials.changedAfterRefusal(sent, err)
	if hasNewCredentials && call.snapshot == nil { // An upload can be read only once.
		return c.roundTripWith(ctx, c.credentials.current().token, node, call, read)
	}
	c.credentials.adviseIfMissing(err)
	return header, err
}

func (c *Client) roundTripWith(
	ctx context.Context, token auth.Secret, node *url.URL, call request, read func(*http.Response) error,
) (_ http.Header, err error) {
	if ctx.Err() != nil {
		return nil, &notSentError{rootCause(ctx, ctx.Err())}
	}
	followed, conn, release := c.followConnection(ctx, call)
	defer release()
	r, err := call.httpRequest(followed, node)
	if err != nil {
		return nil, err
	}
	r.Header.Set("User-Agent", c.userAgent)
	setTraceparent(ctx, r.Header)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+string(token))
	}
	required := c.session.prepare(r, call)
	response, err := c.http.Do(r)
	switch {
	case err != nil && !conn.connected.Load():
		return nil, &notSentError{c.wrapProxyError(r, rootCause(ctx, err))}
	case err != nil:
		return nil, c.wrapProxyError(r, noResponse(ctx, node, call, err))
	}
	defer func() {
		_ = response.Body.Close()
		if c.open.Err() != nil || c.needsNewConnection(call, response, err) {
			c.http.CloseIdleConnections()
		}
	}()
	if err := c.session.check(node, call, required, response); err != nil {
		return nil, err
	}
	if response.StatusCode >= 200 && response.StatusCode <= 299 {
		err = read(response)
	} else {
		err = c.wrapProxyError(r, readError(ctx, node, call, response))
	}
	nodeWorks := err == nil || !isNodeFailure(call, err)
	wasOvertaken := errors.Is(context.Cause(ctx), errOvertaken)
	if nodeWorks && !wasOvertaken {
		leader := response.Header.Get(api.HeaderLeader)
		c.endpoints.responded(node, leader)
		c.session.responded(call, required, response)
		if leader != "" {
			c.outages.recordRecovery(ctx, anyResponse)
		}
	}
	return response.Header, err
}

// needsNewConnection reports whether a response, with its error, shows that the next request to the
// same address has a better chance on a new connection.
func (c *Client) needsNewConnection(call request, response *http.Response, err error) bool {
	if cluster, _ := c.LastSeen(); response.Header.Get(api.HeaderCluster) != cluster {
		return true // The name must be resolved again, because it may have another address by now.
	}
	// A TCP load balancer chooses a node only for a new connection.
	missesLeader := call.prefer == preferAnyWithLeader && response.Header.Get(api.HeaderLeader) == ""
	return c.endpoints.mayBeBalancer() && (isCutOff(err) || missesLeader)
}
