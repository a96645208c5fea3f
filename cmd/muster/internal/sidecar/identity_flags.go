package sidecar

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/mtls/workloadapi"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

// IdentityFlags are the flags for mutual TLS that the commands proxy and run share.
type IdentityFlags struct {
	Name   string // of the service in the certificate, or "" for no identity; each command has its own flag for it
	Dir    string // --identity-dir
	socket string
}

// AddTo adds --identity-dir and --identity-socket.
func (f *IdentityFlags) AddTo(flags *pflag.FlagSet) {
	flags.StringVar(&f.Dir, "identity-dir", "",
		"directory for tls.crt, tls.key and ca.crt; other processes can read the files, and they are reused "+
			"after a restart (defaults to a directory under systemd's $CACHE_DIRECTORY, if set)")
	flags.StringVar(&f.socket, "identity-socket", "",
		"`path` of a Unix socket on which to serve the certificate over the SPIFFE Workload API")
}

// Validate checks the flags, and the listeners of the proxy. Without a proxy, c is the zero value.
func (f *IdentityFlags) Validate(c proxy.Config) (err error) {
	needsIdentity := f.Dir != "" || f.socket != ""
	if f.Name == "" && needsIdentity {
		return cli.Usagef("--identity-dir and --identity-socket require --identity")
	}
	if f.Name == "" {
		return nil
	}
	f.Name = registry.FoldName(f.Name)
	if err := registry.ValidateIdentity("--identity", f.Name); err != nil {
		return cli.UsageError(err)
	}
	// Ingress ports may have any address, because their services are meant to be public.
	private := proxy.Config{HTTP: c.HTTP, TCP: c.TCP}
	for _, l := range private.Listeners() {
		if !server.IsLoopback(l.Addr().String()) {
			return cli.Usagef("with --identity, the proxy must listen only on loopback: "+
				"anyone who can reach %s could impersonate %s", l.Addr(), f.Name)
		}
	}
	if f.socket != "" {
		f.socket, err = filepath.Abs(f.socket)
	}
	return err
}

// Variables returns what an application needs in its environment.
func (f *IdentityFlags) Variables() []string {
	if f.socket == "" {
		return nil
	}
	return []string{"SPIFFE_ENDPOINT_SOCKET=" + (&url.URL{Scheme: "unix", Path: f.socket}).String()}
}

// Start waits for the first certificate, and starts the Workload API. The caller must call stop.
func (f *IdentityFlags) Start(ctx context.Context, sdk *client.Client) (stop func(), err error) {
	id := mtls.IdentityOf(sdk)
	if id != nil {
		err = f.awaitCertificate(ctx, id)
	}
	if err != nil || f.socket == "" {
		return func() {}, err
	}
	if stop, err = workloadapi.Start(ctx, id, f.socket); err != nil {
		return nil, fmt.Errorf("--identity-socket: %w; choose a short, unused path in an existing directory",
			err)
	}
	return stop, nil
}

// awaitCertificate returns an error if the cluster refuses a certificate. If no node responds, it
// waits only with --identity-dir, because an application may need the files to start.
func (f *IdentityFlags) awaitCertificate(ctx context.Context, id *mtls.Identity) error {
	for {
		waiting, cancel := context.WithTimeout(ctx, cli.AccessCheckTimeout)
		err := id.Await(waiting)
		cancel()
		switch {
		case isRefusal(err):
			return err
		case f.Dir == "":
			return nil
		case err == nil:
			if saved, _ := auth.LoadServiceCertificate(f.Dir, f.Name); saved == nil && id.State().Err != nil {
				return fmt.Errorf("--identity-dir: %w", id.State().Err)
			}
			return nil
		case !concurrent.Sleep(ctx, 100*time.Millisecond):
			return err
		}
	}
}

// isRefusal reports whether a request for a certificate has failed in a way that a retry does not
// repair.
func isRefusal(err error) bool {
	return apiclient.IsCredentialError(err) || errors.Is(err, fault.ErrConflict)
}
