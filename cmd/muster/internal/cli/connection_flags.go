package cli

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
)

// These are the settings that an error tells the user to set if a token or a CA is missing.
const (
	tokenSetting = "--token-file or " + apiclient.EnvToken
	caSetting    = "--ca-file or " + apiclient.EnvCAFile
)

// ConnectionFlags are the flags of all commands that use a cluster.
type ConnectionFlags struct {
	Addr    []string      // of nodes or load balancers
	Format  Choice        // of the output
	Timeout time.Duration // for a request, including retries

	Credentials apiclient.Credentials

	mu          sync.Mutex
	longRunning bool              // see [ConnectionFlags.SetLongRunning]
	log         *slog.Logger      // can be nil
	client      *apiclient.Client // nil until a command needs it
}

func (c *ConnectionFlags) addTo(flags *pflag.FlagSet) {
	c.Format = Choice{Value: FormatTable, Allowed: []string{FormatTable, FormatJSON, FormatYAML}}
	flags.StringSliceVar(&c.Addr, "addr", []string{apiclient.DefaultAddr},
		"addresses of nodes or load balancers; HTTPS is used if --ca-file or --tls-dir is set")
	flags.VarP(&c.Format, "format", "o", "output format")
	flags.DurationVar(&c.Timeout, "timeout", 30*time.Second, "time limit for the request, including retries")
	flags.StringVar(&c.Credentials.TokenFile, "token-file", "",
		"path to a file containing a token, for a cluster with TLS enabled; alternatively, set "+apiclient.EnvToken)
	flags.StringVar(&c.Credentials.CAFile, "ca-file", "",
		"path to the CA certificate (ca.crt) of a cluster with TLS enabled")
	flags.StringVar(&c.Credentials.TLSDir, "tls-dir", "",
		"path to a directory containing an operator certificate and ca.crt")
}

// SetLongRunning marks a command that runs until it is stopped. Many machines run such a command with
// the same addresses, so its client tries them in a random order, and one node does not get all the
// load. Call it before [ConnectionFlags.Client]. The client logs to log, which may be nil.
func (c *ConnectionFlags) SetLongRunning(log *slog.Logger) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.longRunning = true
	c.log = log
}

// Client returns the API client of the command, and creates it at the first call. All requests share
// it, so a node that hangs delays only the first. [Program.Run] closes it. Client is safe for concurrent
// use.
func (c *ConnectionFlags) Client() (*apiclient.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client != nil {
		return c.client, nil
	}
	credentials := c.Credentials
	credentials.TokenSetting = tokenSetting
	credentials.CASetting = caSetting
	client, err := apiclient.NewWith(apiclient.Options{
		Addresses:    c.Addr,
		Credentials:  credentials,
		ShuffleNodes: c.longRunning,
		ShortLived:   !c.longRunning,
		Logger:       c.log,
	})
	if err != nil {
		return nil, c.explain(err)
	}
	c.client = client
	return client, nil
}

// Close closes the connections of the API client. A later call of [ConnectionFlags.Client] creates a
// new one.
func (c *ConnectionFlags) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client != nil {
		c.client.Close()
		c.client = nil
	}
}

// SDKClient returns a client with the nodes and credentials of the flags, and the other settings of
// config. Without a logger there, it logs nothing. The caller must close it.
//
// If the command has no API client yet, [ConnectionFlags.Client] returns that of the SDK from now on.
// With two clients, each would have to find out for itself that a node hangs.
func (c *ConnectionFlags) SDKClient(config client.Config) (*client.Client, error) {
	config.Addrs = c.Addr
	config.Token = string(c.Credentials.Token)
	config.TokenFile = c.Credentials.TokenFile
	config.CAFile = c.Credentials.CAFile
	config.TLSDir = c.Credentials.TLSDir
	config.Logger = cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	command := apiclient.CommandOf(&config)
	command.TokenSetting = tokenSetting
	command.CASetting = caSetting
	sdk, err := client.New(config)
	if err != nil {
		return nil, c.explain(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.client = cmp.Or(c.client, apiclient.Of(sdk))
	return sdk, nil
}

// LocalAddress is like [client.Client.LocalAddress], but needs no SDK client and has no cache.
func (c *ConnectionFlags) LocalAddress(ctx context.Context) (string, error) {
	client, err := c.Client()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return apiclient.LocalAddress(ctx, c.Addr, func(ctx context.Context) ([]string, error) {
		return apiclient.AdvertisedAddresses(ctx, client)
	})
}

// AccessCheckTimeout limits how long a registry that does not respond delays the first message of a
// command.
const AccessCheckTimeout = time.Second

// CheckAccess returns an error if the token or the TLS settings are wrong, or if they do not allow
// the registration of the services. A registry that is down is no error. The check continues after
// ctx has ended, so that even a short run reports the cause.
func (c *ConnectionFlags) CheckAccess(ctx context.Context, services ...string) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), AccessCheckTimeout)
	defer cancel()
	me, err := apiclient.Do(ctx, client, apiclient.GetMe())
	if _, wrongTLS := errors.AsType[*apiclient.TLSError](err); wrongTLS || errors.Is(err, api.ErrUnauthorized) {
		return err
	}
	for _, service := range services {
		if refusal := me.Body.Require(auth.Write, service); err == nil && refusal != nil {
			return refusal
		}
	}
	return nil
}

// explain returns the usage error for flags from which no client could be created.
// It names --addr if that is wrong.
func (c *ConnectionFlags) explain(err error) error {
	for _, address := range c.Addr {
		if _, err := apiclient.ParseAddress(address); err != nil {
			return Usagef("--addr: %w", err)
		}
	}
	return UsageError(err)
}

// chooseCredential treats the token, the token file and the TLS directory as one setting. The first
// source that has one of them decides: the flags, the environment, or else the configuration file.
// A token from a later source is removed, because the client would use it instead of the
// certificate. A TLS directory from a later source stays, because the client needs its CA.
//
// The token itself has no flag, because the process list would show it.
func (p *Program) chooseCredential(fromFlags apiclient.Credentials) {
	fromEnvironment := apiclient.Credentials{
		Token:     auth.Secret(p.Getenv(apiclient.EnvToken)),
		TokenFile: p.Getenv(apiclient.EnvTokenFile),
		TLSDir:    p.Getenv(apiclient.EnvTLSDir),
	}
	for _, source := range []apiclient.Credentials{fromFlags, fromEnvironment} {
		if source.TokenFile != "" {
			return // --token-file has this value already.
		}
		if source.Token != "" || source.TLSDir != "" {
			p.Connection.Credentials.Token = source.Token
			p.Connection.Credentials.TokenFile = ""
			return
		}
	}
}
