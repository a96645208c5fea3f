package client

import (
	"bytes"
	"encoding/json"
	"log/slog"

	"github.com/musterhq/muster/registry"
)

// receivedPolicy is a policy as a node has sent it. The zero value means that there is none.
type receivedPolicy struct {
	decoded *registry.Policy
	encoded json.RawMessage // for the cache file, with unknown fields: a newer SDK may read the file
}

// policyDecoder decodes policies. A newer node can send fields that this SDK does not know. They are
// ignored, and each problem is logged once. It must not be used concurrently.
type policyDecoder struct {
	logger *slog.Logger
	logged map[string]bool
}

// decode takes the JSON of a policy, which is empty or null if there is none.
func (d policyDecoder) decode(service string, encoded json.RawMessage) receivedPolicy {
	if len(encoded) == 0 {
		return receivedPolicy{}
	}
	policy := receivedPolicy{encoded: encoded}
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.DisallowUnknownFields() // It still decodes the other fields.
	if err := decoder.Decode(&policy.decoded); err != nil && !d.logged[err.Error()] {
		d.logged[err.Error()] = true
		d.logger.Warn("ignoring unsupported policy settings",
			"service", service, "error", err, "hint", "these settings require a newer version of the SDK or proxy")
	}
	return policy
}
