package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/mtls/workloadapi"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

// identityFlags are the flags for mutual TLS that the commands proxy and run share.
type identityFlags struct {
	name        string // "" for no identity
	dir, socket string
}

func (f *identityFlags) addTo(flags *pflag.FlagSet) {
	flags.StringVar(&f.dir, "identity-dir", "", "directory in which tls.crt, tls.key and ca.crt are kept current, for other processes and for restarts")
	flags.StringVar(&f.socket, "identity-socket", "", "`path` of a Unix socket that serves the certificate with SPIFFE's Workload API")
}

// validate checks the flags, and the listeners of the proxy. Without a proxy, c is the zero value.
func (f *identityFlags) validate(c proxy.Config) (err error) {
	if f.name == "" && f.dir+f.socket != "" {
		return usagef("--identity-dir and --identity-socket need --identity")
	}
	if f.name == "" {
		return nil
	}
	f.name = registry.FoldName(f.name)
	if err := registry.ValidateIdentity("--identity", f.name); err != nil {
		return &usageError{err}
	}
	for _, l := range callerListeners(c) {
		if !server.IsLoopback(l.Addr().String()) {
			return usagef("with --identity, the proxy must listen only on loopback: everybody who reaches %s could call as %s", l.Addr(), f.name)
		}
	}
	if f.socket != "" {
		f.socket, err = filepath.Abs(f.socket)
	}
	return err
}

// variables returns what an application needs in its environment.
func (f *identityFlags) variables() []string {
	if f.socket == "" {
		return nil
	}
	return []string{"SPIFFE_ENDPOINT_SOCKET=" + (&url.URL{Scheme: "unix", Path: f.socket}).String()}
}

// start waits for the first certificate, and starts the Workload API. The caller must call stop.
func (f *identityFlags) start(ctx context.Context, sdk *client.Client) (stop func(), err error) {
	id := mtls.IdentityOf(sdk)
	if id != nil {
		err = f.awaitCertificate(ctx, id)
	}
	if err != nil || f.socket == "" {
		return func() {}, err
	}
	if stop, err = workloadapi.Start(ctx, id, f.socket); err != nil {
		return nil, fmt.Errorf("--identity-socket: %w; choose a short path that is free, in a directory that exists", err)
	}
	return stop, nil
}

// awaitCertificate returns an error if the cluster refuses a certificate. If no node responds, it waits only with
// --identity-dir, because an application may need the files to start.
func (f *identityFlags) awaitCertificate(ctx context.Context, id *mtls.Identity) error {
	for {
		waiting, cancel := context.WithTimeout(ctx, accessCheckTimeout)
		err := id.Await(waiting)
		cancel()
		_, wrongTLS := errors.AsType[*apiclient.TLSError](err)
		switch {
		case wrongTLS || errors.Is(err, api.ErrForbidden) || errors.Is(err, api.ErrUnauthorized) || errors.Is(err, fault.ErrConflict):
			return err
		case f.dir == "":
			return nil
		case err == nil:
			if saved, _ := auth.LoadServiceCertificate(f.dir, f.name); saved == nil && id.State().Err != nil {
				return fmt.Errorf("--identity-dir: %w", id.State().Err)
			}
			return nil
		case !concurrent.Sleep(ctx, 100*time.Millisecond):
			return err
		}
	}
}

// startForwarder serves the port of an instance for an application at another address. The caller must call stop.
func startForwarder(ctx context.Context, sdk *client.Client, i *registry.Instance, application string) (stop func(), _ error) {
	host, port := "", strconv.Itoa(i.Port)
	if net.ParseIP(i.Address) != nil && process.IsLocal(ctx, i.Address) {
		host = i.Address
	}
	target, err := net.ResolveTCPAddr("tcp", application)
	if err != nil || target.Port == 0 || (target.Port == i.Port && (host == "" || target.IP.Equal(net.ParseIP(host)))) {
		return nil, usagef("--forward %s needs a port of its own: the application listens there, and this command at --port", application)
	}
	address := net.JoinHostPort(host, port)
	forwarder, err := proxy.StartForwarder(sdk, address, application)
	if err != nil {
		return nil, listenAddress{address: address, flag: "--port"}.explain(err)
	}
	return forwarder.Close, nil
}

// warnIfExposed warns if callers can reach the application at the address of its instance, which bypasses the access
// rules.
func (p *program) warnIfExposed(ctx context.Context, i *registry.Instance, application string) {
	target, err := net.ResolveTCPAddr("tcp", application)
	if application == "" || err != nil || target.Port == i.Port {
		return
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(i.Address, strconv.Itoa(target.Port)))
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	if exposed := conn.RemoteAddr().String(); exposed != target.String() {
		fmt.Fprintf(p.stderr, "muster: warning: the application also accepts connections at %s, without TLS and access rules; "+
			"make it listen only at %s\n", exposed, application)
	}
}
