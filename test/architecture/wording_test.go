package architecture

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// protocolTexts are the strings with a space that are not for people: the error that hashicorp/raft expects of its
// store, and the input of a hash.
var protocolTexts = []string{"not found", "#restored\x00%d %s"}

// storedFormatTests load the checkpoint, the Raft snapshot, the log and the backup that the unchanged code has written.
// They compare the state hash, and the typed fields of the API's responses, with those from that time.
var storedFormatTests = []string{
	"TestCheckpointOfEveryVersionIsRead",
	"TestRaftSnapshotAndLogOfEveryVersionAreRead",
	"TestBackupOfEveryVersionIsRestored",
}

// During a rolling upgrade, nodes of two releases apply the same log and compare the hashes of their states. So a node
// with other messages must arrive at the same state.
//
// Slow: it compiles the server again.
func TestWordingIsNotPartOfTheState(t *testing.T) {
	const files = `{{if .Module}}{{if .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}{{end}}`
	dir, replacements, messages := t.TempDir(), map[string]string{}, 0
	for n, path := range goList(t, "-deps", "-f", files, "./server") {
		source, changed := rewordFile(t, path)
		messages += changed
		replacements[path] = filepath.Join(dir, fmt.Sprint(n, ".go"))
		writeFile(t, replacements[path], source)
	}
	if messages < 1000 {
		t.Fatalf("only %d messages were changed", messages)
	}
	t.Logf("%d messages were changed", messages)

	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		t.Fatal(err)
	}
	overlayPath := filepath.Join(dir, "overlay.json")
	writeFile(t, overlayPath, overlay)
	test := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-v", "-overlay", overlayPath,
		"-run", "^("+strings.Join(storedFormatTests, "|")+")$", "./server")
	test.Dir = root
	output, err := test.CombinedOutput()
	for _, name := range storedFormatTests {
		if err != nil || !bytes.Contains(output, []byte("--- PASS: "+name)) {
			t.Fatalf("with other messages, %s does not pass: %v\n%s", name, err, output)
		}
	}
}

// rewordFile returns the source of a file with all its messages changed, and their number.
func rewordFile(t *testing.T, path string) (source []byte, changed int) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	structTags := map[*ast.BasicLit]bool{}
	ast.Inspect(file, func(node ast.Node) bool {
		if field, ok := node.(*ast.Field); ok {
			structTags[field.Tag] = true
		}
		literal, ok := node.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING || structTags[literal] {
			return true
		}
		if text, _ := strconv.Unquote(literal.Value); reword(text) != text {
			literal.Value = strconv.Quote(reword(text))
			changed++
		}
		return true
	})
	var b bytes.Buffer
	if err := printer.Fprint(&b, positions, file); err != nil {
		t.Fatal(err)
	}
	return b.Bytes(), changed
}

// wordOrVerb matches a verb of package fmt, or a word in lower case.
var wordOrVerb = regexp.MustCompile(`%[^A-Za-z%]*[A-Za-z%]|[a-z]+`)

// reword changes each word of a message, which is a string with a space. It leaves all other strings alone.
func reword(text string) string {
	if !strings.Contains(text, " ") || slices.Contains(protocolTexts, text) {
		return text
	}
	return wordOrVerb.ReplaceAllStringFunc(text, func(word string) string {
		if strings.HasPrefix(word, "%") {
			return word
		}
		return strings.ToUpper(word) + "X"
	})
}

func writeFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}
