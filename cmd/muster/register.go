package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// registrationFlags describe an instance, for the commands register and run.
type registrationFlags struct {
	instance registry.Instance
	metadata keyValues

	ttl, deregisterAfter time.Duration

	checkHTTP, checkHTTPS string
	skipVerify            bool
	checkTCP, checkGRPC   bool
	interval              time.Duration
}

func (r *registrationFlags) addTo(flags *pflag.FlagSet) {
	flags.StringVar(&r.instance.Address, "address", "",
		"IP address or host name for clients (default the one from which this machine reaches the nodes)")
	flags.IntVar(&r.instance.Port, "port", 0, "port for clients (required)")
	flags.StringVar(&r.instance.ID, "id", "", "id of the instance, unique in the service (default ADDRESS:PORT)")
	flags.StringArrayVar(&r.instance.Tags, "tag", nil, "one `tag` of the instance, which may contain commas; can be repeated")
	flags.Var(r.metadata, "meta", "metadata of the instance; can be repeated")
	flags.StringVar(&r.instance.Zone, "zone", "", "zone of the instance")
	flags.IntVar(&r.instance.Weight, "weight", 0, "share of the traffic, 1 to 65535 (default 100)")
	flags.DurationVar(&r.ttl, "ttl", 0,
		"lease: the instance becomes unhealthy without a heartbeat for this long (default no lease)")
	flags.DurationVar(&r.deregisterAfter, "deregister-after", 0,
		"deregister the instance this long after its lease has expired (default never)")
	flags.StringVar(&r.checkHTTP, "check-http", "", "health check with an HTTP request for this path, for example /health")
	flags.StringVar(&r.checkHTTPS, "check-https", "", "health check with an HTTPS request for this path, for example /health")
	flags.BoolVar(&r.skipVerify, "check-tls-skip-verify", false, "accept any certificate in the HTTPS check")
	flags.BoolVar(&r.checkTCP, "check-tcp", false, "health check with a TCP connection")
	flags.BoolVar(&r.checkGRPC, "check-grpc", false, "health check with the gRPC health service")
	flags.DurationVar(&r.interval, "interval", 0, "time between two health checks (default 10s)")
	annotate(flags, zeroAllowedFlag, "port") // build reports it as missing.
	_ = flags.SetAnnotation("weight", zeroHint, []string{"to take an instance out of the traffic, use 'muster maintenance'"})
}

// build returns the instance that the flags describe.
// It has no address if the flag is missing; see [program.setAddress].
func (r *registrationFlags) build(service string) (registry.Instance, error) {
	i := r.instance
	i.Service = service
	i.Metadata = r.metadata
	interval := registry.Duration(r.interval)
	if r.checkHTTP != "" {
		i.Checks = append(i.Checks, registry.Check{Type: registry.CheckHTTP, Path: r.checkHTTP, Interval: interval})
	}
	if r.checkHTTPS != "" {
		i.Checks = append(i.Checks, registry.Check{
			Name: "https", Type: registry.CheckHTTP, Path: r.checkHTTPS, Interval: interval, TLS: true, TLSSkipVerify: r.skipVerify,
		})
	}
	if r.checkTCP {
		i.Checks = append(i.Checks, registry.Check{Type: registry.CheckTCP, Interval: interval})
	}
	if r.checkGRPC {
		i.Checks = append(i.Checks, registry.Check{Type: registry.CheckGRPC, Interval: interval})
	}
	if r.ttl != 0 {
		i.Lease = &registry.Lease{TTL: registry.Duration(r.ttl), DeregisterAfter: registry.Duration(r.deregisterAfter)}
	}
	switch {
	case r.ttl == 0 && r.deregisterAfter != 0:
		return i, usagef("--deregister-after requires --ttl")
	case i.Port == 0:
		return i, usagef("--port is missing: the port for clients")
	case i.ID != "" && !registry.ValidName(i.ID):
		return i, invalidName("--id", i.ID)
	case r.skipVerify && r.checkHTTPS == "":
		return i, usagef("--check-tls-skip-verify requires --check-https")
	case len(i.Checks) == 0 && r.interval != 0:
		return i, usagef("--interval requires --check-http, --check-https, --check-tcp or --check-grpc")
	}
	complete := i
	complete.Address = cmp.Or(i.Address, "localhost") // only to validate the other flags
	complete = complete.Normalize()
	return i, complete.Validate()
}

// setAddress sets an empty address to the default of --address. That may need a response from a node.
func (p *program) setAddress(ctx context.Context, address *string) error {
	if *address != "" {
		return nil
	}
	sdk, err := p.connection.sdkClient(client.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	ctx, cancel := context.WithTimeout(ctx, p.connection.timeout)
	defer cancel()
	if *address, err = sdk.LocalAddress(ctx); err != nil {
		return fmt.Errorf("--address is missing, and its default can't be determined: %w", err)
	}
	return nil
}

func (p *program) registerOnce(ctx context.Context, instance registry.Instance) error {
	if err := p.setAddress(ctx, &instance.Address); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.connection.timeout) // for the read and the write together
	defer cancel()
	old, err := p.replacedInstance(ctx, instance)
	if err != nil {
		return err
	}
	if owner := old.Metadata[registrar.OwnerKey]; owner != "" && old.Lease != nil {
		// The instance must stay with its sync. Otherwise it would still be healthy after its container has stopped.
		instance.Metadata[registrar.OwnerKey], instance.Lease = owner, old.Lease
	}
	return send(ctx, p, apiclient.Register(instance), func(response apiclient.Response[registry.Instance]) string {
		p.hintKeptInstance(&old, &response.Body)
		return showRegistration(response)
	})
}

// replacedInstance returns the instance that a registration will replace, or the zero instance.
func (p *program) replacedInstance(ctx context.Context, instance registry.Instance) (registry.Instance, error) {
	old, err := fetch(ctx, &p.connection, apiclient.GetInstance(instance.Service, instance.Normalize().ID))
	// A token that may not read may not write either. The error of the write names the missing permission.
	if status := exitStatus(err); status == exitNotFound || status == exitDenied {
		return registry.Instance{}, nil
	}
	return old, err
}

// hintKeptInstance warns if a registration has changed an instance that something else keeps up to date.
func (p *program) hintKeptInstance(old, now *registry.Instance) {
	switch owner := old.Metadata[registrar.OwnerKey]; {
	case old.Incarnation == now.Incarnation:
	case owner != "" && owner != now.Metadata[registrar.OwnerKey]:
		p.hintf("warning: the instance has belonged to %s, which no longer updates or deregisters it; to give it back, deregister it", owner)
	case old.RegistrationID != "" && old.Lease != nil && !old.Expired:
		p.hintf("warning: a running process keeps this instance registered, so this change will be undone soon; " +
			"change the settings of that process, or use 'muster maintenance'")
	}
}

func (p *program) register() *cobra.Command {
	r := registrationFlags{metadata: keyValues{}}
	var keep bool
	cmd := &cobra.Command{
		Use:   "register SERVICE --port PORT",
		Short: "Register or replace an instance",
		Long: `Register or replace an instance.

With --ttl, the instance needs heartbeats, or it becomes unhealthy. With --keep, this command keeps running: it sends the
heartbeats, registers the instance again if the registry has lost it, and deregisters it on exit. If a newer process
registers the same id, the command leaves the instance to it and exits with status 6.`,
		Example: `  muster register payments --port 8080
  muster register payments --address 10.0.0.7 --port 8080 --id payments-1 --tag v2 --meta version=2.3.1 --check-http /health
  muster register payments --address 10.0.0.7 --port 8080 --ttl 15s --keep`,
		Args:              exactArgs("SERVICE"),
		ValidArgsFunction: p.completeService,
		RunE: func(cmd *cobra.Command, args []string) error {
			instance, err := r.build(args[0])
			switch {
			case err != nil:
				return err
			case keep && instance.Lease == nil:
				return usagef("--keep requires --ttl")
			case keep:
				return p.keepUntilSignal(cmd.Context(), instance)
			}
			return p.registerOnce(cmd.Context(), instance)
		},
	}
	r.addTo(cmd.Flags())
	cmd.Flags().BoolVar(&r.instance.Identity, "identity", false, "the application itself accepts mutual TLS, with the certificate of the service")
	cmd.Flags().BoolVar(&keep, "keep", false, "keep running, send heartbeats, and deregister the instance on exit")
	return cmd
}

func showRegistration(response apiclient.Response[registry.Instance]) string {
	i := response.Body
	action := "updated"
	if response.Created {
		action = "registered"
	}
	return fmt.Sprintf("%s %s %s at %s: %s (index %d)\n",
		action, i.Spelling(), i.ID, addressOf(&i), statusOf(&i), response.Index)
}

func (p *program) deregister() *cobra.Command {
	var drain time.Duration
	cmd := &cobra.Command{
		Use:   "deregister SERVICE ID",
		Short: "Deregister an instance",
		Long: `Deregister an instance.

With --drain, the command then waits until all clients that acknowledge changes of the service know that the instance is
gone. After that, the instance can be stopped without failed calls. The command lists clients that did not acknowledge in
time. An entry node:NAME is a node whose clients are unknown, because it could not be reached or has just started.`,
		Example: `  muster deregister payments payments-1
  muster deregister payments payments-1 --drain 5s && kill $PID`,
		Args:              exactArgs("SERVICE", "ID"),
		ValidArgsFunction: p.completeInstance(),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("drain") && (drain <= 0 || drain > api.MaxDrain) {
				return usagef("--drain must be more than 0s and at most %s, not %s", api.MaxDrain, drain)
			}
			p.connection.timeout += drain
			return send(cmd.Context(), p, apiclient.Deregister(args[0], args[1], drain),
				func(response apiclient.Response[api.DeregisterResponse]) string {
					return fmt.Sprintf("deregistered %s %s (index %d)\n", args[0], args[1], response.Body.Index) + showDrain(response.Body.DrainResult)
				})
		},
	}
	cmd.Flags().DurationVar(&drain, "drain", 0, "time to wait for clients that acknowledge changes")
	annotate(cmd.Flags(), zeroAllowedFlag, "drain") // RunE refuses it with the valid range.
	return cmd
}

// showDrain describes the result of a drain, which may be nil.
func showDrain(result *api.DrainResult) string {
	if result == nil {
		return ""
	}
	summary := fmt.Sprintf("acknowledged by %d, not acknowledged by %d", result.Confirmed, len(result.Unconfirmed))
	text := strings.Join(append([]string{summary}, result.Unconfirmed...), "\n  ") + "\n"
	if slices.ContainsFunc(result.Unconfirmed, func(name string) bool { return strings.HasPrefix(name, drain.NodePrefix) }) {
		text += "a node in this list is unreachable or has just started, so its clients are unknown\n"
	}
	return text
}

// keepUntilSignal keeps an instance registered until ctx ends.
func (p *program) keepUntilSignal(ctx context.Context, instance registry.Instance) error {
	if err := p.setAddress(ctx, &instance.Address); err != nil {
		return err
	}
	sdk, err := p.connection.sdkClient(client.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = sdk.Close() }()
	p.detachOutput(reportLostLines)
	registration, err := sdk.Register(ctx, instance, client.InBackground())
	if err != nil {
		return &usageError{err}
	}
	r := keptRegistration{registration, p.stderr}
	limited, cancel := context.WithTimeout(ctx, p.connection.timeout)
	status, err := r.firstResult(limited)
	cancel()
	if err != nil {
		return errors.Join(err, r.deregister(ctx)) // The registration may have succeeded without a response.
	}
	response := apiclient.Response[registry.Instance]{Body: r.Instance(), Created: status.Created, Index: status.Index}
	if err := p.print(response.Body, showRegistration(response)); err != nil {
		return errors.Join(err, r.deregister(ctx))
	}
	r.reportProblems(ctx, false)
	if err := r.deregister(ctx); err != nil {
		return err
	}
	if status := r.Status(); status.State == client.Superseded {
		if ctx.Err() != nil {
			return nil // The user has stopped the command, and there is nothing to deregister.
		}
		return fmt.Errorf("%s %s: %w", response.Body.Spelling(), response.Body.ID, status.Err)
	}
	fmt.Fprintf(p.stderr, "muster: deregistered %s %s\n", response.Body.Spelling(), response.Body.ID)
	return nil
}

// keptRegistration is a registration whose problems are reported to the user.
type keptRegistration struct {
	*client.Registration
	stderr io.Writer
}

// firstResult waits for the result of the first try.
func (r keptRegistration) firstResult(ctx context.Context) (client.Status, error) {
	for status := range r.Changes(ctx) {
		if status.State != client.Registering {
			return status, status.Err
		}
	}
	return client.Status{}, context.Cause(ctx)
}

// awaitSuccess reports whether the instance was registered before ctx ended.
// Until then, it reports one error for each change of the state.
func (r keptRegistration) awaitSuccess(ctx context.Context, report func(error)) bool {
	var last client.State
	for status := range r.Changes(ctx) {
		if !status.LastHeartbeat.IsZero() {
			return true
		}
		if status.Err != nil && status.State != last {
			report(status.Err)
		}
		last = status.State
	}
	return false
}

// reportProblems prints when the registration fails, recovers or had to be repeated, until ctx ends. Unless outlast
// is set, it also returns when the registration is superseded.
func (r keptRegistration) reportProblems(ctx context.Context, outlast bool) {
	i := r.Instance()
	failing, reregistered := false, 0
	for status := range r.Changes(ctx) {
		if status.Reregistered > reregistered {
			fmt.Fprintf(r.stderr, "muster: registered %s %s again (index %d): %s\n", i.Spelling(), i.ID, status.Index, status.Reason)
		}
		switch {
		case status.State == client.Superseded && !outlast:
			return // The caller reports it.
		case status.State == client.Superseded:
			fmt.Fprintf(r.stderr, "muster: %s; the application continues without a registration until that process is gone\n", status.Err)
		case status.Err != nil && !failing:
			fmt.Fprintf(r.stderr, "muster: can't keep %s %s registered, retrying: %s\n", i.Spelling(), i.ID, errorMessage(status.Err))
		case status.Err == nil && failing:
			fmt.Fprintf(r.stderr, "muster: %s %s is registered again, and heartbeats succeed\n", i.Spelling(), i.ID)
		}
		failing, reregistered = status.Err != nil, status.Reregistered
	}
}

// deregister deregisters the instance, even if ctx has ended. If it fails, the lease expires.
func (r keptRegistration) deregister(ctx context.Context) error {
	return r.Close(context.WithoutCancel(ctx))
}
