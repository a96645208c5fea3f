package registration

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/registry"
)

// registrationFlags describe an instance, for the commands register and run.
type registrationFlags struct {
	instance registry.Instance
	metadata cli.KeyValues

	ttl, deregisterAfter time.Duration

	checkHTTP, checkHTTPS string
	skipVerify            bool
	checkTCP, checkGRPC   bool
	interval              time.Duration
}

func (r *registrationFlags) addTo(flags *pflag.FlagSet) {
	flags.StringVar(&r.instance.Address, "address", "",
		"IP address or host name that clients connect to (defaults to the local address used to reach the cluster)")
	flags.IntVar(&r.instance.Port, "port", 0, "port that clients connect to (required)")
	flags.StringVar(&r.instance.ID, "id", "", "instance ID, unique within the service (default ADDRESS:PORT)")
	flags.StringArrayVar(&r.instance.Tags, "tag", nil,
		"`tag` to add to the instance; repeat the flag for multiple tags, since commas are not separators")
	flags.Var(r.metadata, "meta", "instance metadata; can be repeated")
	flags.StringVar(&r.instance.Zone, "zone", "", "zone that the instance runs in")
	flags.IntVar(&r.instance.Weight, "weight", 0, "relative share of traffic, from 1 to 65535 (default 100)")
	flags.BoolVar(&r.instance.Identity, "mtls", false,
		"declare that the application terminates mTLS itself, using the service's certificate")
	flags.DurationVar(&r.ttl, "ttl", 0,
		"lease TTL; the instance becomes unhealthy after this long without a heartbeat (default no lease)")
	flags.DurationVar(&r.deregisterAfter, "deregister-after", 0,
		"deregister the instance this long after its lease expires "+
			"(default 72h if --keep sends the heartbeats, otherwise never)")
	flags.StringVar(&r.checkHTTP, "check-http", "",
		"URL path for an HTTP health check, such as /health")
	flags.StringVar(&r.checkHTTPS, "check-https", "",
		"URL path for an HTTPS health check, such as /health")
	flags.BoolVar(&r.skipVerify, "check-tls-skip-verify", false, "skip certificate verification in the HTTPS check")
	flags.BoolVar(&r.checkTCP, "check-tcp", false, "add a TCP health check")
	flags.BoolVar(&r.checkGRPC, "check-grpc", false, "add a gRPC health check")
	flags.DurationVar(&r.interval, "interval", 0, "interval between health checks (default 10s)")
	cli.AllowZero(flags, "port") // The method build reports the port 0 as missing.
	cli.ExplainZero(flags, "weight", "to stop sending traffic to an instance, use 'muster maintenance'")
}

// build returns the instance that the flags describe.
// Without --address, the instance has no address yet; see [setAddress].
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
			Name:          "https",
			Type:          registry.CheckHTTP,
			Path:          r.checkHTTPS,
			Interval:      interval,
			TLS:           true,
			TLSSkipVerify: r.skipVerify,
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
		return i, cli.Usagef("--deregister-after requires --ttl")
	case i.Port == 0:
		return i, cli.Usagef("--port is required: specify the port that clients connect to")
	case i.ID != "" && !registry.ValidName(i.ID):
		return i, cli.InvalidName("--id", i.ID)
	case r.skipVerify && r.checkHTTPS == "":
		return i, cli.Usagef("--check-tls-skip-verify requires --check-https")
	case len(i.Checks) == 0 && r.interval != 0:
		return i, cli.Usagef("--interval requires --check-http, --check-https, --check-tcp or --check-grpc")
	}

	complete := i
	complete.Address = cmp.Or(i.Address, "localhost") // only to validate the other flags
	complete = complete.Normalize()
	return i, complete.Validate()
}

// setAddress sets an empty address to the default of --address.
// That may need a response from a node.
func setAddress(ctx context.Context, p *cli.Program, address *string) (err error) {
	if *address != "" {
		return nil
	}
	if *address, err = p.Connection.LocalAddress(ctx); err != nil {
		return fmt.Errorf("detect local address (the default for --address): %w", err)
	}
	return nil
}

// watchAddress returns the watch for the default of --address, or nil if the flag is set.
func watchAddress(sdk *client.Client, flag string) lifecycle.AddressWatch {
	if flag != "" {
		return nil
	}
	return sdk.AwaitAddressChange
}
