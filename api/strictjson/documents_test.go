package strictjson

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/textfile"
)

func FuzzJSONKeepsItsMeaning(f *testing.F) {
	for _, text := range []string{
		`{"a": "\/ \ud83d\ude00"}`,
		"\t{\"a\"\r\n:\t[1, -0.5, 1E3, true, null, {}, []]}\n\t",
		"{\"a\": \"\u0085 \u2028 \x7f \ufffe\"}",
		"{\"\u00a0\": 1}",
		`{"<<": {"a": "1"}, "null": "null", "": "~"}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var want, got map[string]any
		if json.Unmarshal([]byte(text), &want) != nil || want == nil {
			return
		}
		root, err := Document([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		var value any
		if err := root.Decode(&value); err != nil {
			t.Fatal(err)
		}
		var body jsontext.Value
		if body, err = json.Marshal(value); err == nil {
			err = json.Unmarshal(body, &got)
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}

func TestLinesOfDocuments(t *testing.T) {
	for text, want := range map[string]string{
		"":                            "[]",
		"---\n# nothing\n---\n":       "[]",
		"---\na: 1\n---\n":            "[2]",
		"a: 1\n---\n---\nb: 2\n...\n": "[1 4]",
		"\n{\"a\":\n1}\r\n{}\nnull":   "[2 4]",
		`{"a": 1, b: 2,} # YAML`:      "[1]",
	} {
		roots, err := Documents([]byte(text), textfile.Small)
		var lines []int
		for _, root := range roots {
			lines = append(lines, root.Line)
		}
		if got := fmt.Sprint(lines); err != nil || got != want {
			t.Errorf("%q: got %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestErrorsNameTheCauseAndTheLine(t *testing.T) {
	nested := "a0: &a0 []\n"
	for n := range 30 {
		nested += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", n+1, n)
	}
	wide := "a: [&t " + strings.Repeat("x", 50_000) + strings.Repeat(", *t", 100) + "]"

	for _, test := range []struct{ text, want string }{
		{"\ta: 1", "line 1: YAML does not allow a tab"},
		{"a:\n\tb: 1", "line 2: YAML does not allow a tab"},
		{"a:\r\n  b: 1\r\n\r\n\tc: 2", "line 4: YAML does not allow a tab"},
		{"a: |\n  x\n\ty\n", "line 3: YAML does not allow a tab"},
		{"a:\u00a01\nb: 2", "line 1: a no-break space"},
		{"a:\n\u00a0\u00a0b: 1", "line 2: a no-break space"},
		{"a:\n  - b: 1\n  \u00a0\u00a0c: 1", "line 3: a no-break space"},
		{"{\n\t\"a\": 1\n\t\"b\": 2\n}", "line 3: invalid JSON: invalid character '\"' after object value"},
		{"{\"a\": \"\\ud83d\\ude00\",\n\"b\": 2,}", "line 2: invalid JSON"},
		{"a: 1\nb: [x\nc: 2\n", "that starts on line 2"},
		{"{\"a\": [1,\n", "the JSON ends in the middle"},
		{`{"a": 1} {"b": `, "the JSON ends in the middle"},
		{"a: 1\nb: caf\xe9", "line 2: the text is not UTF-8"},
		{"{\"a\": \"caf\xe9\"}", "line 1: the text is not UTF-8"},
		{"a\x00:\x00", "line 1: the text is not UTF-8"},
		{"a: 1\n---\nb: 2", "line 3: the file contains more than one"},
		{"a: &a [*a]", "line 1: the alias *a is part of the value"},
		{"a: [" + strings.Repeat("x,", 300_000) + "]", "more than the limit of 262144 lines or commas"},
		{strings.Repeat("a: 1\n", 10_001), "line 1: the map has more than the limit of 10000 keys"},
		{nested, "the aliases expand to more than the limit of 4 MiB"},
		{wide, "line 1: the aliases expand to more than the limit of 4 MiB"},
	} {
		if _, err := Document([]byte(test.text)); !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%.40q: got %v, want %s", test.text, err, test.want)
		}
	}
}

func TestValueMayBeginWithANoBreakSpace(t *testing.T) {
	root, err := Document([]byte("a: \u00a0x"))
	if err != nil {
		t.Fatal(err)
	}
	var got map[string]string
	if err := root.Decode(&got); err != nil || got["a"] != "\u00a0x" {
		t.Errorf("got %q, %v, want the value as it is", got, err)
	}
}
