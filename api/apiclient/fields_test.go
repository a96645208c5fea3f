package apiclient

import (
	"encoding/json"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

// A policy needs no such test, because it is sent as it is.
func TestEveryFieldOfClientsIsSent(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		body, err := json.Marshal(registrationOf(*f.Changed))
		if err != nil {
			t.Fatal(err)
		}
		var sent registry.Instance
		if err := json.Unmarshal(body, &sent); err != nil {
			t.Fatal(err)
		}

		switch {
		case f.Within("Instance.Service", "Instance.ID", "Instance.DisplayName"):
			// These fields are in the path.
		case f.Within("Instance.Lease.ExpiredAt"):
			// The lease is sent as it is. The node ignores this field.
		case f.SetByNativeAPI() && !f.SameIn(&sent, f.Changed):
			t.Errorf("%s is not sent: add it to registration and registrationOf in api/apiclient", f.Path)
		case f.SetByRegistry() && !f.In(&sent).IsZero():
			t.Errorf("%s is sent, but the registry sets it: clear it in registrationOf in api/apiclient", f.Path)
		}
	}
}
