package registration

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/release"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
)

// Maintenance returns the command 'muster maintenance'.
func Maintenance(p *cli.Program) *cobra.Command {
	var reason, host string
	var drain time.Duration
	cmd := &cobra.Command{
		Use:   "maintenance [SERVICE ID on|off | --host HOST on|off]",
		Short: "Manage maintenance mode for instances and hosts",
		Long: `Use 'on' to remove an instance from discovery without deregistering it, and 'off' to restore it. With
no arguments, the command lists all instances and hosts that are in maintenance.

An instance stays in maintenance when its application restarts, provided that it registers again within 24 hours. You
can turn maintenance off even while the instance is not registered.

Maintenance ends immediately. However, if the service has automatic rollouts and the instance's version is not accepted
yet, 'off' then waits for the verdict like 'muster rollout status', and exits with status 1 if the version is rejected.
This stops a deploy loop at the first instance of a bad version. If the instance is not registered, 'off' first waits
up to --timeout for it. With --host, it checks only the instances that are registered.

With --host, maintenance applies to every instance at that address, including any that register later, and lasts
until you turn it off. After updating a host, the command waits for clients to acknowledge the change; --drain limits
this wait. To use --host, your token must have write permission on the reserved name _hosts.`,
		Example: `  muster maintenance payments payments-1 on --reason "deploy of 2.4"
  muster maintenance payments payments-1 off
  muster maintenance --host 10.0.0.7 on --reason "new kernel"`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case host != "":
				return cli.ExactArgs("on|off")(cmd, args)
			case cmd.Flags().Changed("drain"):
				return cli.Usagef("--drain can only be used with --host")
			case len(args) == 0 && reason == "":
				return nil
			}
			return cli.ExactArgs("SERVICE", "ID", "on|off")(cmd, args)
		},
		ValidArgsFunction: p.CompleteInstance("on", "off"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Send(cmd.Context(), p, apiclient.ListMaintenance(), showMaintenance)
			}
			state := cli.Choice{Allowed: []string{"on", "off"}}
			last := args[len(args)-1]
			if err := state.Set(last); err != nil {
				return cli.Usagef("invalid argument %q: %w", last, err)
			}
			enabled := last == "on"
			if reason != "" && !enabled {
				return cli.Usagef("--reason can only be used with 'on'")
			}
			m := registry.Maintenance{Enabled: enabled, Reason: reason}
			if host != "" {
				return setHostMaintenance(cmd.Context(), p, strings.Trim(host, "[]"), m, drain)
			}
			return setMaintenance(cmd.Context(), p, args[0], args[1], m)
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for enabling maintenance")
	cmd.Flags().StringVar(&host, "host", "",
		"host address, exactly as shown by 'muster discover', or the name of a cluster member")
	cmd.Flags().DurationVar(&drain, "drain", 5*time.Second,
		"how long to wait for clients to acknowledge the change (requires --host)")
	return cmd
}

func setMaintenance(ctx context.Context, p *cli.Program, service, id string, m registry.Maintenance) error {
	if site := sitecopy.Site(id); site != "" && m.Enabled {
		p.Hintf("warning: this instance was copied from site %s; maintenance stays on "+
			"until you turn it off, even across future failovers", site)
	}
	var i registry.Instance
	call := apiclient.SetMaintenance(service, id, m)
	err := cli.Send(ctx, p, call, func(r apiclient.Response[registry.Instance]) string {
		i = r.Body
		return showStatus(r)
	})
	if err != nil || m.Enabled {
		return err
	}
	return release.AwaitInstance(ctx, p, &i)
}

func setHostMaintenance(
	ctx context.Context, p *cli.Program, host string, m registry.Maintenance, drain time.Duration,
) error {
	p.Connection.Timeout += drain
	r, err := cli.Fetch(ctx, &p.Connection, apiclient.SetHostMaintenance(host, m, drain))
	p.Connection.Timeout -= drain
	if err != nil {
		return err
	}
	state := "off"
	if m.Enabled {
		state = "on"
	}
	if m.Enabled && r.Instances == 0 {
		p.Hintf("warning: no instance is registered at this address; " +
			"host names are not resolved, so use the address shown by 'muster discover'")
	}
	text := fmt.Sprintf("host maintenance is now %s for %s at %s (index %d)\n%s",
		state, cli.CountOf(r.Instances, "instance"), r.Host, r.Index, cli.ShowDrain(r.DrainResult))
	if err := p.Print(r, text); err != nil {
		return err
	}
	for _, v := range r.Unaccepted {
		if v.Service == "" {
			return fmt.Errorf("%w: maintenance has ended, but this host runs a version that is not accepted; "+
				"to wait for its verdict, use a token that may read all services on the host", api.ErrForbidden)
		}
		if err := release.AwaitAcceptance(ctx, p, v.Service, v.Version); err != nil {
			return err
		}
	}
	return nil
}

func showMaintenance(response apiclient.Response[api.MaintenanceList]) string {
	var rows [][]string
	for _, m := range response.Body.Instances {
		registered := "yes"
		until := ""
		if !m.Registered {
			registered = "no"
			until = m.Until.Time().Local().Format(time.DateTime)
		}
		rows = append(rows, []string{m.Service, m.ID, registered, until, m.Reason})
	}
	text := cli.Table([]string{"SERVICE", "ID", "REGISTERED", "UNTIL", "REASON"}, rows)
	var hosts [][]string
	for _, m := range response.Body.Hosts {
		hosts = append(hosts, []string{m.Host, m.Reason})
	}
	if len(hosts) > 0 {
		text += "\n" + cli.Table([]string{"HOST", "REASON"}, hosts)
	}
	return text
}
