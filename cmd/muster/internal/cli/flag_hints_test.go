package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

func TestErrorMessageNamesTheFlagForAPermission(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		permission    auth.Permission
		service, want string
	}{
		{auth.Read, "orders", "--read orders"},
		{auth.Write, auth.AllServices, "--write '*'"},
		{auth.Backup, "", "--backup"},
		{auth.Operator, "", "--tls-dir"},
	} {
		remote := api.NewProblem(api.CodeForbidden, "denied")
		remote.MissingPermission = &api.MissingPermission{Permission: c.permission, Service: c.service}
		for _, err := range []error{remote, api.Me{}.Require(c.permission, c.service)} {
			if got := ErrorMessage(err); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want it to contain %q", got, c.want)
			}
		}
	}
}
