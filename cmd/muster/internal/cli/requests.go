package cli

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api/apiclient"
)

// WithClient calls use with the result of [ConnectionFlags.Client].
func (p *Program) WithClient(use func(*apiclient.Client) error) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	return use(client)
}

// Fetch sends a request with the timeout of the flags, and returns the body of the response.
func Fetch[T any](ctx context.Context, c *ConnectionFlags, call apiclient.Call[T]) (body T, _ error) {
	client, err := c.Client()
	if err != nil {
		return body, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	response, err := apiclient.Do(ctx, client, call)
	return response.Body, err
}

// ShowFunc formats a response for people, as text or as a table.
type ShowFunc[T any] func(response apiclient.Response[T]) string

// Send sends a request with the timeout of the flags, and prints the response.
// It calls show for all output formats.
func Send[T any](ctx context.Context, p *Program, call apiclient.Call[T], show ShowFunc[T]) error {
	return p.WithClient(func(client *apiclient.Client) error {
		ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
		defer cancel()
		response, err := apiclient.Do(ctx, client, call)
		if err != nil {
			return err
		}
		return p.Print(response.Body, show(response))
	})
}

// AddConsistentFlag adds --consistent, which asks for a linearizable read.
func AddConsistentFlag(flags *pflag.FlagSet, value *bool) {
	flags.BoolVar(value, "consistent", false, "use a linearizable read, which reflects all acknowledged writes")
}
