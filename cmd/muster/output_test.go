package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// decode decodes JSON or YAML to the types of encoding/json. Large numbers keep all digits.
func decode(t rapid.TB, format, text string) any {
	t.Helper()
	if format == cli.FormatYAML {
		var document any
		if err := yaml.Unmarshal([]byte(text), &document); err != nil {
			t.Fatalf("%v in %s", err, text)
		}
		converted, err := json.Marshal(document)
		if err != nil {
			t.Fatal(err)
		}
		text = string(converted)
	}
	var document any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&document); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return document
}

func TestYAMLHasSameContentAsJSON(t *testing.T) {
	special := rapid.SampledFrom([]string{
		"true", "no", "null", "~", "0123", "1e3", "", " ", "- a", "a: b", "#", "2026-01-01", "é\n\t\u2028", "'",
		`"`, "{}", "&a",
		"*a", "!!int 3", "<<",
	})
	text := rapid.OneOf(special, rapid.String())
	rapid.Check(t, func(t *rapid.T) {
		document := map[string]any{
			"text":    text.Draw(t, "text"),
			"list":    rapid.SliceOf(text).Draw(t, "list"),
			"map":     rapid.MapOf(text, text).Draw(t, "map"),
			"number":  rapid.Uint64().Draw(t, "number"),
			"boolean": rapid.Bool().Draw(t, "boolean"),
			"empty":   map[string]any{"list": []any{}, "map": map[string]any{}, "null": nil},
		}
		var asJSON, asYAML strings.Builder
		if err := cli.Encode(&asJSON, cli.FormatJSON, document); err != nil {
			t.Fatal(err)
		}
		if err := cli.Encode(&asYAML, cli.FormatYAML, document); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(decode(t, cli.FormatJSON, asJSON.String()),
			decode(t, cli.FormatYAML, asYAML.String())); diff != "" {
			t.Fatalf("(-JSON +YAML):\n%s\n%s", diff, asYAML.String())
		}
	})
}
