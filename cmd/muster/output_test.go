package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"
)

// decode decodes JSON or YAML to the types of encoding/json. Large numbers keep all digits.
func decode(t rapid.TB, format, text string) any {
	t.Helper()
	if format == formatYAML {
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
		if err := encode(&asJSON, formatJSON, document); err != nil {
			t.Fatal(err)
		}
		if err := encode(&asYAML, formatYAML, document); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(decode(t, formatJSON, asJSON.String()),
			decode(t, formatYAML, asYAML.String())); diff != "" {
			t.Fatalf("(-JSON +YAML):\n%s\n%s", diff, asYAML.String())
		}
	})
}

func TestYAMLStyle(t *testing.T) {
	var got strings.Builder
	if err := encode(&got, formatYAML, struct {
		Zulu  string   `json:"zulu"`
		Alpha []string `json:"alpha"`
		None  []string `json:"none"`
	}{"z", []string{"a", "true"}, []string{}}); err != nil {
		t.Fatal(err)
	}
	if want := "zulu: z\nalpha:\n  - a\n  - \"true\"\nnone: []\n"; got.String() != want {
		t.Errorf("got\n%swant\n%s", got.String(), want)
	}
}

func TestYAMLMeansTheSameInVersion11(t *testing.T) {
	tests := map[string]string{
		"1e-7": "1.0e-7", "1e+21": "1.0e+21", "1.5e-7": "1.5e-7", `"a\u2028b"`: `"a\Lb"`, `"a\u0085b"`: `"a\Nb"`,
	}
	for _, text := range []string{
		"y", "N", "Yes", "no", "ON", "off", "1:30", "1:30.5", "0x_", "=", "<<", "2026-01-01 10:00:00 +1",
	} {
		pair := fmt.Sprintf("%q: %q", text, text)
		tests["{"+pair+"}"] = pair
	}
	for text, want := range tests {
		var got strings.Builder
		if err := writeYAML(&got, []byte(text)); err != nil || got.String() != want+"\n" {
			t.Errorf("%s: got %q and %v, want %s", text, got.String(), err, want)
		}
	}
}

func TestOutputHasNoControlCharacters(t *testing.T) {
	const text = "\x1b\x7f\u009b\u202e\U000e0001"
	var output bytes.Buffer
	var decoded string
	if err := errors.Join(encode(&output, formatJSON, text), json.Unmarshal(output.Bytes(), &decoded)); err != nil ||
		decoded != text {
		t.Errorf("got %q, %v from JSON, want %q", decoded, err, text)
	}
	output.Reset()
	if err := errors.Join(encode(&output, formatYAML, text), yaml.Unmarshal(output.Bytes(), &decoded)); err != nil ||
		decoded != text {
		t.Errorf("got %q, %v from YAML, want %q", decoded, err, text)
	}
	log := logFlags{format: choice{value: "json"}}
	slog.New(log.newHandler(&output)).Info("call", "output", text)
	if all := output.String() + table([]string{text}, nil); strings.ContainsAny(all, text) {
		t.Errorf("got %q, want only escapes", all)
	}
}
