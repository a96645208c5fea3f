package access

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// Access returns the command 'muster access'.
func Access(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "access SERVICE",
		Short: "Show a service's recent callers and whether they are allowed",
		Long: `Show the callers that have connected to a service's instances in the last 24 hours, and how the access
rules apply to each. Callers without an identity are listed by address. This command requires write permission on the
service.

Callers are tracked only by instances that have an identity (an mTLS certificate). A new caller appears within seconds.
Restarting an instance clears its list of callers.`,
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
			connection = "plaintext"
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
		fmt.Fprintf(&text, "The list is incomplete because %s.\n", problem)
	}
	if len(problems) == 0 && a.Period > 0 {
		fmt.Fprintf(&text, "The list includes all callers seen in the last %s.\n", a.Period)
	}
	return text.String()
}
