package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

func TestYAMLStyle(t *testing.T) {
	var got strings.Builder
	if err := Encode(&got, FormatYAML, struct {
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
		if err := Encode(&got, FormatYAML, json.RawMessage(text)); err != nil || got.String() != want+"\n" {
			t.Errorf("%s: got %q and %v, want %s", text, got.String(), err, want)
		}
	}
}

func TestOutputHasNoControlCharacters(t *testing.T) {
	const text = "\x1b\x7f\u009b\u202e\U000e0001"
	var output bytes.Buffer
	var decoded string
	if err := errors.Join(Encode(&output, FormatJSON, text), json.Unmarshal(output.Bytes(), &decoded)); err != nil ||
		decoded != text {
		t.Errorf("got %q, %v from JSON, want %q", decoded, err, text)
	}
	output.Reset()
	if err := errors.Join(Encode(&output, FormatYAML, text), yaml.Unmarshal(output.Bytes(), &decoded)); err != nil ||
		decoded != text {
		t.Errorf("got %q, %v from YAML, want %q", decoded, err, text)
	}
	log := LogFlags{format: Choice{Value: "json"}}
	slog.New(log.newHandler(&output)).Info("call", "output", text)
	if all := output.String() + Table([]string{text}, nil); strings.ContainsAny(all, text) {
		t.Errorf("got %q, want only escapes", all)
	}
}
