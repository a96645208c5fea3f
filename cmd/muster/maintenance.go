package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/registry"
)

func (p *process) maintenance() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "maintenance [SERVICE ID on|off]",
		Short: "Take an instance out of discovery for a while, or list such instances",
		Long: `With 'on', take an instance out of discovery without deregistering it. With 'off', put it back. Without arguments, list
all instances in maintenance.

A maintenance continues after a restart of the application, if the instance is registered again within 24 hours (see
--maintenance-retention of 'muster server'). It can be ended while the instance is not registered.`,
		Example: `  muster maintenance payments payments-1 on --reason "deploy of 2.4"
  muster maintenance payments payments-1 off`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 && reason == "" {
				return nil
			}
			return exactArgs("SERVICE", "ID", "on|off")(cmd, args)
		},
		ValidArgsFunction: p.completeInstance("on", "off"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return send(cmd.Context(), p, apiclient.ListMaintenance(), showMaintenance)
			}
			state := choice{allowed: []string{"on", "off"}}
			if err := state.Set(args[2]); err != nil {
				return usagef("invalid argument %q: %w", args[2], err)
			}
			enabled := args[2] == "on"
			if reason != "" && !enabled {
				return usagef("--reason can only be used with 'on'")
			}
			m := registry.Maintenance{Enabled: enabled, Reason: reason}
			return send(cmd.Context(), p, apiclient.SetMaintenance(args[0], args[1], m), showStatus)
		},
	}
	cmd.Flags().StringVar(&reason, "reason", "", "reason for the maintenance")
	return cmd
}

func showMaintenance(response apiclient.Response[api.MaintenanceList]) string {
	var rows [][]string
	for _, m := range response.Body.Instances {
		registered, until := "yes", ""
		if !m.Registered {
			registered, until = "no", m.Until.Time().Local().Format(time.DateTime)
		}
		rows = append(rows, []string{m.Service, m.ID, registered, until, m.Reason})
	}
	return table([]string{"SERVICE", "ID", "REGISTERED", "UNTIL", "REASON"}, rows)
}
