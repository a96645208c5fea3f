package client

import (
	"bytes"
	"encoding/json"
)

// withPolicy sets the policy of new data, from the JSON that a node has sent.
// The JSON is empty or null if there is no policy.
//
// A newer node can send fields that this SDK does not know.
// They are ignored, and each problem is logged once.
func (c *cache) withPolicy(d *serviceData, encoded json.RawMessage) *serviceData {
	if len(encoded) == 0 {
		return d
	}
	d.encodedPolicy = encoded
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.DisallowUnknownFields() // It still decodes the other fields.
	if err := decoder.Decode(&d.snapshot.Policy); err != nil {
		if _, logged := c.policyProblems.LoadOrStore(err.Error(), true); !logged {
			c.logger.Warn("a part of a policy is ignored; upgrade this caller to follow it",
				"service", d.snapshot.Service, "error", err)
		}
	}
	return d
}
