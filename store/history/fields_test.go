package history

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
)

func TestEveryFieldIsInTheHistory(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		// Another service or ID makes another instance, and the display name is only a spelling of the service.
		isName := f.Within("Instance.Service", "Instance.ID", "Instance.DisplayName")
		isProcess := f.Within("Instance.RegistrationID") // [Cause.NewProcess] records it.
		if f.SetByNativeAPI() && !isName && !isProcess && !namesField(changedFields(f.Base, f.Changed), f.JSONPath) {
			t.Errorf("%s is missing in the history: add %q to changedFields in store/history/field_changes.go",
				f.Path, f.JSONPath)
		}
	}

	for _, f := range sample.PolicyFields() {
		isName := f.Within("Policy.Service")
		if f.SetByNativeAPI() && !isName && !namesField(changedPolicyFields(f.Base, f.Changed), f.JSONPath) {
			t.Errorf("%s is missing in the history: add %q to changedPolicyFields in store/history/policy_changes.go",
				f.Path, f.JSONPath)
		}
	}
}

// namesField reports whether a change names a field. It may also name what contains the field, such as "checks", or a
// key within the field, such as "metadata.version".
func namesField(changes []FieldChange, jsonPath string) bool {
	field := strings.ReplaceAll(jsonPath, "[]", "") + "."
	return slices.ContainsFunc(changes, func(c FieldChange) bool {
		return strings.HasPrefix(field, string(c.Field)+".") || strings.HasPrefix(string(c.Field), field)
	})
}
