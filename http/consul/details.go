package consul

import (
	"github.com/go-json-experiment/json"
)

// encodeDetails returns the fields that Muster only stores, or "" if none is set.
func encodeDetails(v any) string {
	if details := string(encode(v)); details != "{}" {
		return details
	}
	return ""
}

// decodeDetails returns what [encodeDetails] has encoded. A backup can contain any text, which then counts as empty.
func decodeDetails[T any](details string) (v T) {
	if details != "" && json.Unmarshal([]byte(details), &v) != nil {
		return *new(T)
	}
	return v
}
