package registration

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/sitecopy"
)

// Maintenance returns the command 'muster maintenance'.
func Maintenance(p *cli.Program) *cobra.Command {
	var reason, host string
	var drain time.Duration
	cmd := &cobra.Command{
		Use:   "maintenance [SERVICE ID on|off | --host HOST on|off]",
		Short: "Take an instance or a machine out of discovery for a while, or list them",
		Long: `With 'on', take an instance out of discovery without deregistering it. With 'off', put it back. Without
arguments, list all instances and hosts in maintenance.

A maintenance continues after a restart of the application, if the instance is registered again within 24 hours.
It can be ended while the instance is not registered.

With --host, it covers all instances at an address, also those that register later, and lasts until 'off'. The command
waits until their callers know, like 'muster deregister --drain'. A token needs the permission to write _hosts.`,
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
				p.Connection.Timeout += drain
				show := func(r apiclient.Response[api.HostMaintenanceResponse]) string {
					if enabled && r.Body.Instances == 0 {
						p.Hintf("warning: no instance has this address; " +
							"names are not resolved, so use the address that 'muster discover' shows")
					}
					instances := cli.CountOf(r.Body.Instances, "instance")
					return fmt.Sprintf("the maintenance of %s is %s, for %s (index %d)\n%s",
						r.Body.Host, last, instances, r.Body.Index, cli.ShowDrain(r.Body.DrainResult))
				}
				call := apiclient.SetHostMaintenance(strings.Trim(host, "[]"), m, drain)
				return cli.Send(cmd.Context(), p, call, show)
			}
			if site := sitecopy.Site(args[1]); site != "" && enabled {
				p.Hintf("warning: this is a copy from %s; until you end its maintenance, "+
					"it gets no calls in later failovers either", site)
			}
			return cli.Send(cmd.Context(), p, apiclient.SetMaintenance(args[0], args[1], m), showStatus)
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for the maintenance")
	cmd.Flags().StringVar(&host, "host", "",
		"address of a machine as its instances have registered it, or the name of a cluster member")
	cmd.Flags().DurationVar(&drain, "drain", 5*time.Second,
		"with --host, time to wait for clients that acknowledge changes")
	return cmd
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
