package remote

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/textfile"
)

const (
	// RequestTimeout limits a request that is not a watch. It is longer than the 7 s for which
	// Consul holds a request during an election.
	RequestTimeout = 10 * time.Second

	// maxIdleConnections is enough for the parallel requests of a list.
	maxIdleConnections = 16
)

// ErrToken means that the token is missing, unknown, or lacks a permission.
var ErrToken = errors.New("access denied")

// Config says how to reach a registry. A client reads the files whenever it needs them, because
// tokens and CAs rotate.
type Config struct {
	URL       string // such as https://consul.internal:8501; it may have a path
	TokenFile string // optional
	CAFile    string // the default is the CAs of the system
}

// Client sends GET requests with a bearer token. It follows no redirects and uses no proxy, so the
// token goes only to the configured address. After a response with a Retry-After header, it repeats
// that error instead of sending requests until the time has passed. It is safe for concurrent use.
type Client struct {
	config Config

	// transport speaks only HTTP/1, where a request that times out closes its connection. With
	// HTTP/2, later requests would use the same dead connection.
	transport *http.Transport

	// refusal is the last response with a Retry-After header, or nil.
	refusal atomic.Pointer[StatusError]
}

// NewClient returns an error if the URL is invalid or a file can't be used. It does not connect
// yet. The caller must close the client.
func NewClient(config Config) (*Client, error) {
	config.URL = strings.TrimSuffix(config.URL, "/")
	if !strings.Contains(config.URL, "://") {
		config.URL = config.defaultScheme() + config.URL
	}
	if err := config.validateURL(); err != nil {
		return nil, err
	}
	if _, err := config.readToken(); err != nil {
		return nil, err
	}
	if _, err := config.readTLSConfig(); err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: RequestTimeout}).DialContext,
		DialTLSContext:      config.dialTLS,
		MaxIdleConnsPerHost: maxIdleConnections,
	}
	return &Client{config: config, transport: transport}, nil
}

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Get decodes the JSON at a path, which is escaped and may have a query. It returns the headers of
// the response. A status other than 200 is a [StatusError].
func (c *Client) Get(ctx context.Context, path string, into any) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	response, err := c.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err == nil {
		err = json.Unmarshal(body, into)
	}
	if err != nil {
		return nil, fmt.Errorf("read response from %s%s: %w", c.config.URL, path, err)
	}
	return response.Header, nil
}

// Open is like [Client.Get], but has no timeout, and leaves it to the caller to read and close the
// body.
func (c *Client) Open(ctx context.Context, path string) (*http.Response, error) {
	if refusal := c.refusal.Load(); refusal != nil && time.Now().Before(refusal.retryAt) {
		return nil, refusal
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.config.URL+path, nil)
	if err != nil {
		return nil, err
	}
	token, err := c.config.readToken()
	if err != nil {
		return nil, err
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	request.Header.Set("User-Agent", "muster-sync")

	response, err := c.transport.RoundTrip(request)
	if err != nil {
		c.transport.CloseIdleConnections() // They may be dead too, and each would cost a timeout.
		return nil, fmt.Errorf("cannot reach %s: %w", c.config.URL, err)
	}
	if response.StatusCode != http.StatusOK {
		defer func() { _ = response.Body.Close() }()
		refusal := newStatusError(c.config.URL, response)
		if !refusal.retryAt.IsZero() {
			c.refusal.Store(refusal)
		}
		return nil, refusal
	}
	return response, nil
}

// defaultScheme returns the scheme for an address such as consul.internal:8500. It returns "" if a
// token would leave this machine without encryption, because the user must ask for that.
func (c Config) defaultScheme() string {
	host, _, _ := net.SplitHostPort(c.URL)
	isLocal := host == "localhost" || net.ParseIP(host).IsLoopback()
	switch {
	case c.CAFile != "":
		return "https://"
	case c.TokenFile == "" || isLocal:
		return "http://"
	default:
		return ""
	}
}

func (c Config) validateURL() error {
	parsed, err := url.Parse(c.URL)
	isHTTP := err == nil && (parsed.Scheme == "http" || parsed.Scheme == "https")
	switch {
	case strings.ContainsAny(c.URL, "@?#,"): // The error does not quote what may be a secret.
		return errors.New("invalid source URL: must be a single URL without credentials or a query string")
	case !isHTTP || parsed.Hostname() == "":
		return fmt.Errorf("invalid source URL %q: must start with http:// or https://", c.URL)
	case c.CAFile != "" && parsed.Scheme == "http":
		return fmt.Errorf("a CA file was specified, but source URL %s does not use TLS; use https://", c.URL)
	}
	return nil
}

// readToken returns "" if there is no token.
func (c Config) readToken() (string, error) {
	if c.TokenFile == "" {
		return "", nil
	}
	text, err := textfile.ReadFile(c.TokenFile)
	if err != nil {
		return "", fmt.Errorf("%w: read source token: %w", ErrToken, &auth.FileError{Err: err})
	}
	// An empty file is an error, because an anonymous caller may see only a part of the registry.
	words := strings.Fields(string(text))
	if len(words) != 1 {
		err := fmt.Errorf("%s must contain only the source token", c.TokenFile)
		return "", fmt.Errorf("%w: %w", ErrToken, &auth.FileError{Err: err})
	}
	return words[0], nil
}

func (c Config) readTLSConfig() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CAFile == "" {
		return config, nil
	}
	pool, err := auth.OpenCAPool(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("read source CA file: %w", err)
	}
	config.RootCAs = pool.Get()
	return config, nil
}

func (c Config) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	config, err := c.readTLSConfig()
	if err != nil {
		return nil, err
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: RequestTimeout}, Config: config}
	return dialer.DialContext(ctx, network, address)
}
