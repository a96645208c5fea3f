package registrar

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/registry"
)

// Difference describes the fields in which two instances or policies differ, such as `port: 80 ->
// 8080`. For a field with a long value, it gives only the name.
func Difference[T registry.Instance | registry.Policy](old, next T) string {
	const maxValueBytes = 60
	fieldsOf := func(document T) (fields map[string]json.RawMessage) {
		encoded, _ := json.Marshal(document) // Both types are valid JSON after their validation.
		_ = json.Unmarshal(encoded, &fields)
		return fields
	}
	before := fieldsOf(old)
	after := fieldsOf(next)
	all := maps.Clone(before)
	maps.Copy(all, after)

	var parts []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		from := string(before[name])
		to := string(after[name])
		switch {
		case from == to, name == "service", name == "registration_id":
		case max(len(from), len(to)) > maxValueBytes:
			parts = append(parts, name)
		default:
			parts = append(parts, fmt.Sprintf("%s: %s -> %s", name, cmp.Or(from, "none"), cmp.Or(to, "none")))
		}
	}
	return strings.Join(parts, "; ")
}
