package access

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cmd/muster/cli"
)

// Access returns the command 'muster access'.
func Access(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "access SERVICE",
		Short: "Show who has connected to a service, and who would be refused",
		Long: `Show who has connected to the instances of a service in the last 24 hours, and what the access rules
mean for each caller. A caller without an identity is shown by its address. It needs the permission to write the
service.

Only instances with an identity know their callers. They report a new one within seconds, and forget all when they
restart.`,
		Example:           `  muster access payments`,
		Args:              cli.ExactArgs("SERVICE"),
		ValidArgsFunction: p.CompleteService,
		RunE: func(cmd *cobra.Command, args []string) error {
			return cli.Send(cmd.Context(), p, apiclient.GetAccess(args[0], apiclient.Query{}), showAccess)
		},
	}
}

func showAccess(r apiclient.Response[api.ServiceAccess]) string {
	a := &r.Body
	var rows [][]string
	for _, c := range a.Callers {
		connection := "mutual TLS"
		if c.Name == "" {
			connection = "plain"
		}
		verdict := strings.ReplaceAll(string(c.Access), "_", " ")
		rows = append(rows, []string{cmp.Or(c.Name, c.Address), connection, c.Age.String() + " ago", verdict})
	}

	var text strings.Builder
	text.WriteString(showRules(a.Service, &a.Access) + "\n")
	text.WriteString(cli.Table([]string{"CALLER", "CONNECTION", "LAST SEEN", "ACCESS"}, rows) + "\n")

	problems := instanceProblems(a)
	if len(a.MissingNodes) > 0 {
		problems = append(problems, "these nodes did not respond: "+firstFew(a.MissingNodes))
	}
	for _, problem := range problems {
		fmt.Fprintf(&text, "The list is incomplete, because %s.\n", problem)
	}
	if len(problems) == 0 && a.Period > 0 {
		fmt.Fprintf(&text, "The list has all callers of the last %s.\n", a.Period)
	}
	return text.String()
}
