package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/api"
)

// connectionFlags are the flags of all commands that use a cluster.
type connectionFlags struct {
	addr    []string
	format  choice
	curl    bool
	timeout time.Duration
}

var connectionFlagNames = []string{"addr", "format", "curl", "timeout"}

func (c *connectionFlags) addTo(flags *pflag.FlagSet) {
	c.format = choice{value: formatTable, allowed: []string{formatTable, formatJSON, formatYAML}}
	flags.StringSliceVar(&c.addr, "addr", []string{"http://127.0.0.1:7300"}, "addresses of nodes or load balancers, tried in this order")
	flags.VarP(&c.format, "format", "o", "output format")
	flags.BoolVar(&c.curl, "curl", false, "print the equivalent curl command instead of sending the request")
	flags.DurationVar(&c.timeout, "timeout", 30*time.Second, "time limit for the request, including retries")
}

// disableConnectionFlags hides the connection flags in the help of a command that runs a node, and refuses them.
func (p *program) disableConnectionFlags(cmd *cobra.Command, except ...string) {
	disabled := slices.DeleteFunc(slices.Clone(connectionFlagNames), func(name string) bool {
		return slices.Contains(except, name)
	})
	help := cmd.HelpFunc()
	cmd.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, name := range disabled {
			cmd.Root().PersistentFlags().Lookup(name).Hidden = true
		}
		help(cmd, args)
	})
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		cmd.Flags().Visit(func(f *pflag.Flag) {
			if slices.Contains(disabled, f.Name) {
				err = usagef("--%s has no effect on '%s'; it is for commands that use a cluster", f.Name, cmd.CommandPath())
			}
		})
		return err
	}
}

// client returns a client for single requests.
func (c *connectionFlags) client() (*api.Client, error) {
	client, err := api.New(c.addr...)
	if err != nil {
		return nil, usagef("--addr: %w", err)
	}
	return client, nil
}

// sdkClient returns a client that can keep an instance registered.
func (c *connectionFlags) sdkClient() (*client.Client, error) {
	sdk, err := client.New(client.Config{Addrs: c.addr, InOrder: true})
	if err != nil {
		return nil, usagef("--addr: %w", err)
	}
	return sdk, nil
}

// showFunc formats a response for people, as text or as a table.
type showFunc[T any] func(response api.Response[T]) string

// send sends a request and prints the response. With --curl, it prints the command instead.
func send[T any](ctx context.Context, p *program, call api.Call[T], show showFunc[T]) error {
	client, err := p.connection.client()
	if err != nil {
		return err
	}
	defer client.Close()
	if p.connection.curl {
		command, err := api.Curl(client, call)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(p.stdout, command)
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.connection.timeout)
	defer cancel()
	response, err := api.Do(ctx, client, call)
	if err != nil {
		return err
	}
	return p.print(response.Body, show(response))
}
