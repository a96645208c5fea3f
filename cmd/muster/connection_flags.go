package main

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/apiclient"
)

// connectionFlags are the flags of all commands that use a cluster.
type connectionFlags struct {
	addr    []string
	format  choice
	timeout time.Duration

	credentials apiclient.Credentials
}

const defaultAddr = "127.0.0.1:7300"

func (c *connectionFlags) addTo(flags *pflag.FlagSet) {
	c.format = choice{value: formatTable, allowed: []string{formatTable, formatJSON, formatYAML}}
	flags.StringSliceVar(&c.addr, "addr", []string{defaultAddr},
		"addresses of nodes or load balancers, tried in this order; HTTPS with --ca-file or --tls-dir")
	flags.VarP(&c.format, "format", "o", "output format")
	flags.DurationVar(&c.timeout, "timeout", 30*time.Second, "time limit for the request, including retries")
	flags.StringVar(&c.credentials.TokenFile, "token-file", "", "file with a token for a secure cluster; or set "+apiclient.EnvToken)
	flags.StringVar(&c.credentials.CAFile, "ca-file", "", "CA certificate of a secure cluster (ca.crt)")
	flags.StringVar(&c.credentials.TLSDir, "tls-dir", "", "directory with the certificate of an operator, and ca.crt")
}

// client returns a client for single requests.
func (c *connectionFlags) client() (*apiclient.Client, error) {
	client, err := apiclient.NewWith(apiclient.Options{Addresses: c.addr, Credentials: c.credentials})
	if err != nil {
		return nil, c.explain(err)
	}
	return client, nil
}

// sdkClient returns a client with the nodes and credentials of the flags, and the other settings of config.
func (c *connectionFlags) sdkClient(config client.Config) (*client.Client, error) {
	config.Addrs, config.InOrder = c.addr, true
	config.Token, config.TokenFile = string(c.credentials.Token), c.credentials.TokenFile
	config.CAFile, config.TLSDir = c.credentials.CAFile, c.credentials.TLSDir
	sdk, err := client.New(config)
	if err != nil {
		return nil, c.explain(err)
	}
	return sdk, nil
}

// accessCheckTimeout limits how long a registry that does not respond delays the first message of a command.
const accessCheckTimeout = time.Second

// checkAccess returns an error if the token or the TLS settings are wrong, or if they do not allow the registration of
// the services. A registry that is down is no error. The check continues after ctx has ended, so that even a short run
// reports the cause.
func (c *connectionFlags) checkAccess(ctx context.Context, services ...string) error {
	client, err := apiclient.NewWith(apiclient.Options{Addresses: c.addr, Credentials: c.credentials, Hedge: true})
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), accessCheckTimeout)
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

// explain returns the error for settings that a client has refused.
func (c *connectionFlags) explain(err error) error {
	for _, address := range c.addr {
		if _, err := apiclient.ParseAddress(address); err != nil {
			return usagef("--addr: %w", err)
		}
	}
	return &usageError{err}
}

// chooseCredential treats the token, its file and the certificate as one setting. The first source that has one of them
// decides: the flags, the environment, or else the file. A token from a later source must go, because it would be used
// instead of a certificate. A TLS directory stays for its CA.
//
// The token itself has no flag, which the process list would show.
func (p *program) chooseCredential(fromFlags apiclient.Credentials) {
	fromEnvironment := apiclient.Credentials{
		Token: auth.Secret(p.getenv(apiclient.EnvToken)), TokenFile: p.getenv(apiclient.EnvTokenFile), TLSDir: p.getenv(apiclient.EnvTLSDir),
	}
	for _, source := range []apiclient.Credentials{fromFlags, fromEnvironment} {
		if source.TokenFile != "" {
			return // It is the value of the flag already.
		}
		if source.Token != "" || source.TLSDir != "" {
			p.connection.credentials.Token, p.connection.credentials.TokenFile = source.Token, ""
			return
		}
	}
}

// withClient calls use with a client.
func (p *program) withClient(use func(*apiclient.Client) error) error {
	client, err := p.connection.client()
	if err != nil {
		return err
	}
	defer client.Close()
	return use(client)
}

// fetch sends a request and returns the body of the response.
func fetch[T any](ctx context.Context, c *connectionFlags, call apiclient.Call[T]) (body T, _ error) {
	client, err := c.client()
	if err != nil {
		return body, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	response, err := apiclient.Do(ctx, client, call)
	return response.Body, err
}

// showFunc formats a response for people, as text or as a table.
type showFunc[T any] func(response apiclient.Response[T]) string

// send sends a request and prints the response.
func send[T any](ctx context.Context, p *program, call apiclient.Call[T], show showFunc[T]) error {
	return p.withClient(func(client *apiclient.Client) error {
		ctx, cancel := context.WithTimeout(ctx, p.connection.timeout)
		defer cancel()
		response, err := apiclient.Do(ctx, client, call)
		if err != nil {
			return err
		}
		return p.print(response.Body, show(response))
	})
}
