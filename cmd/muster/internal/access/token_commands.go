package access

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// Token returns the command 'muster token'.
func Token(p *cli.Program) *cobra.Command {
	return cli.CommandGroup("token", "Create, list and revoke tokens in a cluster with TLS enabled",
		tokenCreate(p), tokenList(p), tokenRevoke(p))
}

func tokenCreate(p *cli.Program) *cobra.Command {
	var r api.CreateTokenRequest
	var services []string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a token and print its secret",
		Long: `Create a token and print its secret. The cluster stores only a hash, so the secret cannot be shown again.
Nothing else is written to standard output, so you can redirect it to a file.

NAME identifies the client in the history and in logs. To rotate a token, create a new one with the same name, write it
to the client's token file, and run 'muster token revoke --old NAME'.`,
		Example: `  muster token create shop --service shop --read 'pay*' > shop.token
  muster token create prometheus --metrics --read '*' --expires 30d`,
		Args: cli.ExactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			for _, service := range services {
				r.Permissions.Write = append(r.Permissions.Write, service)
				r.Permissions.Identity = append(r.Permissions.Identity, service)
				r.Permissions.Checks = true
			}
			call := apiclient.CreateToken(r)
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.CreatedToken]) string {
				t := response.Body
				p.Hintf("created token %s for %s (permissions: %s; expires: %s)",
					t.ID, t.Name, showPermissions(t.Permissions), showExpiry(t.ExpiresAt))
				return t.Secret + "\n"
			})
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringSliceVar(&services, "service", nil,
		"`service` that will use the token; shorthand for --write SERVICE --identity SERVICE --checks")
	flags.StringSliceVar((*[]string)(&r.Permissions.Read), "read", nil,
		"allow reading this `service`; a trailing * matches a prefix; can be repeated")
	flags.StringSliceVar((*[]string)(&r.Permissions.Write), "write", nil,
		"allow reading and modifying this `service`; a trailing * matches a prefix; can be repeated")
	flags.StringSliceVar((*[]string)(&r.Permissions.Identity), "identity", nil,
		"allow requesting certificates for this `service`; a trailing * matches a prefix; can be repeated")
	flags.BoolVar(&r.Permissions.Checks, "checks", false,
		"allow registering instances whose health checks are run by the Muster nodes")
	flags.BoolVar(&r.Permissions.Metrics, "metrics", false, "allow reading metrics and cluster events")
	flags.BoolVar(&r.Permissions.Backup, "backup", false, "allow saving snapshots")
	flags.BoolVar(&r.Permissions.Operator, "operator", false, "grant all permissions")
	flags.Var((*cli.Lifetime)(&r.ExpiresIn), "expires",
		"lifetime of the token, such as 30d (default no expiry)")
	return cmd
}

func tokenList(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List tokens and their permissions",
		Args:  cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			call := apiclient.ListTokens()
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.TokenList]) string {
				var rows [][]string
				for _, t := range response.Body.Tokens {
					created := cli.LocalTime(t.CreatedAt)
					expires := showExpiry(t.ExpiresAt)
					rows = append(rows, []string{t.ID, t.Name, created, expires, showPermissions(t.Permissions)})
				}
				return cli.Table([]string{"ID", "NAME", "CREATED", "EXPIRES", "PERMISSIONS"}, rows)
			})
		},
	}
}

func tokenRevoke(p *cli.Program) *cobra.Command {
	var name string
	cmd := &cobra.Command{
		Use:   "revoke (ID | --old NAME)",
		Short: "Revoke a token and close its watches",
		Long: `Revoke a token by its ID, as shown by 'muster token list'. Within a second, every node that can reach the
leader rejects the token and closes its watches and long polls. Instances registered with the token remain registered
until their leases expire.

To finish a token rotation, use --old NAME to revoke the old token. The command fails unless a newer token with the same
name exists.`,
		Example: `  muster token revoke 7083817c0a522cda
  muster token revoke --old shop`,
		Args: func(cmd *cobra.Command, args []string) error {
			if name == "" {
				return cli.ExactArgs("ID")(cmd, args)
			}
			if len(args) > 0 {
				return cli.Usagef("ID and --old are mutually exclusive")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if name != "" {
				return revokeOld(cmd.Context(), p, name)
			}
			// An invalid argument may be the secret, which must not appear in a URL or an error.
			if !auth.ValidID(args[0]) {
				return cli.Usagef("invalid token ID: must be 16 hexadecimal digits, as shown by 'muster token list'")
			}
			call := apiclient.RevokeToken(args[0])
			return cli.Send(cmd.Context(), p, call, func(response apiclient.Response[api.Token]) string {
				return showRevoked(response.Body)
			})
		},
	}
	cmd.Flags().StringVar(&name, "old", "", "revoke all tokens with this `name` except the newest")
	return cmd
}

// revokeOld revokes all tokens with a name except the newest.
func revokeOld(ctx context.Context, p *cli.Program, name string) error {
	list, err := cli.Fetch(ctx, &p.Connection, apiclient.ListTokens())
	if err != nil {
		return err
	}
	// The list has the tokens of a name from the oldest to the newest.
	tokens := slices.DeleteFunc(list.Tokens, func(t api.Token) bool { return t.Name != name })
	if len(tokens) < 2 {
		return cli.WithStatus(cli.ExitNotFound, fmt.Errorf("nothing was revoked: "+
			"expected an old token and its replacement, but found %s with this name; "+
			"create the replacement first, or check 'muster token list'", cli.CountOf(len(tokens), "token")))
	}
	if newest := tokens[len(tokens)-1]; hasExpired(newest.ExpiresAt) {
		return fmt.Errorf("%w: nothing was revoked: the newest token has expired, "+
			"so it cannot replace the older ones; create a new token first", fault.ErrConflict)
	}

	revoked := api.TokenList{Tokens: tokens[:len(tokens)-1]}
	var text strings.Builder
	for _, t := range revoked.Tokens {
		if _, err := cli.Fetch(ctx, &p.Connection, apiclient.RevokeToken(t.ID)); err != nil {
			return fmt.Errorf("revoke token %s: %w", t.ID, err)
		}
		text.WriteString(showRevoked(t))
	}
	return p.Print(revoked, text.String())
}

func showRevoked(t api.Token) string {
	return fmt.Sprintf("revoked token %s for %s\n", t.ID, t.Name)
}

func showPermissions(r auth.Permissions) string {
	var permissions []string
	add := func(granted bool, permission auth.Permission, patterns auth.Patterns) {
		if granted {
			permissions = append(permissions, strings.TrimSpace(string(permission)+" "+strings.Join(patterns, ",")))
		}
	}
	add(r.Operator, auth.Operator, nil)
	add(len(r.Write) > 0, auth.Write, r.Write)
	add(len(r.Read) > 0, auth.Read, r.Read)
	add(len(r.Identity) > 0, auth.UseIdentity, r.Identity)
	add(r.Checks, auth.Checks, nil)
	add(r.Metrics, auth.Metrics, nil)
	add(r.Backup, auth.Backup, nil)
	return strings.Join(permissions, "; ")
}

func showExpiry(at time.Time) string {
	switch {
	case at.IsZero():
		return "never"
	case hasExpired(at):
		return "expired"
	default:
		return cli.LocalTime(at)
	}
}

func hasExpired(at time.Time) bool { return !at.IsZero() && time.Now().After(at) }
