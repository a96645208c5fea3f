package compatibility

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/musterhq/muster/test/release"
)

const (
	module = "github.com/musterhq/muster"
	root   = "../.."
)

func TestEveryBreakIsInTheChangelog(t *testing.T) {
	released := release.Source(t, root, release.Commit(t, root))
	current := os.DirFS(root)
	breaks := append(brokenGoNames(t, released, current), removedNames(t, released, current)...)
	for _, b := range unannounced(t, breaks, released, current) {
		t.Errorf("%s: %s; restore it, or add `%[1]s` with its upgrade step to CHANGELOG.md", b.name, b.change)
	}
}

// breakingChange is a change after which a program of a user may stop working.
type breakingChange struct{ name, change string }

// unannounced returns the breaks that the new lines of the changelog do not name.
func unannounced(t *testing.T, breaks []breakingChange, released, current fs.FS) []breakingChange {
	old := slices.Collect(strings.Lines(readText(t, released, "CHANGELOG.md")))
	lines := slices.Collect(strings.Lines(readText(t, current, "CHANGELOG.md")))
	added := strings.Join(slices.DeleteFunc(lines, func(line string) bool { return slices.Contains(old, line) }), "")
	return slices.DeleteFunc(breaks, func(b breakingChange) bool { return strings.Contains(added, "`"+b.name+"`") })
}

func readText(t *testing.T, files fs.FS, name string) string {
	t.Helper()
	content, err := fs.ReadFile(files, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// editedFS has other content for some files.
type editedFS struct {
	fs.FS
	edited fstest.MapFS
}

func (e editedFS) Open(name string) (fs.File, error) {
	if e.edited[name] != nil {
		return e.edited.Open(name)
	}
	return e.FS.Open(name)
}

// The edits apply to the current source, which the test treats as released.
func TestBreaksAreNoticed(t *testing.T) {
	current := os.DirFS(root)
	changed := editedFS{current, fstest.MapFS{}}
	var want []string
	for _, edit := range []struct{ file, old, new, broken string }{
		{"breaker/config.go", "func DefaultConfig(", "func Defaults(", "breaker.DefaultConfig"},
		{"client/client.go", "Client) Close() error", "Client) Close(int) error", "client.Client.Close"},
		{"api/openapi.yaml", "\n  /v1/openapi.yaml:", "\n  /v2/openapi.yaml:", "GET /v1/openapi.yaml"},
		{"api/openapi.yaml", " remote_only: {", " remote: {", "Failover.remote_only"},
		{"api/openapi.yaml", "        - $ref: '#/components/parameters/tag'\n", "", "GET /v1/services tag"},
		{"http/consul/routes.go", `"status/peers"`, `"status/voters"`, "GET /v1/status/peers"},
		{"cmd/muster/internal/doctor/checks.go", `json:"group"`, `json:"-"`, "Result.group"},
		{"docs/reference/cli.md", "\n## muster version\n", "\n## muster about\n", "muster version"},
		{"docs/reference/cli.md", "| `--stale", "| `--local", "muster snapshot save --stale"},
		{"docs/reference/cli.md", "| `-o, --format", "| `--format", "muster -o"},
		{"docs/reference/cli.md", "`muster snapshot verify` is an alias", "", "muster snapshot verify"},
		{"docs/reference/metrics.md", "`muster_gossip_health_score`", "", "muster_gossip_health_score"},
		{"CHANGELOG.md", "\n## ", "\n- `muster version` is now `muster about`.\n\n## ", ""},
	} {
		text := readText(t, changed, edit.file)
		if !strings.Contains(text, edit.old) {
			t.Fatalf("%s does not contain %q any more; choose another example", edit.file, edit.old)
		}
		changed.edited[edit.file] = &fstest.MapFile{Data: []byte(strings.Replace(text, edit.old, edit.new, 1))}
		if edit.broken != "" && edit.broken != "muster version" {
			want = append(want, edit.broken)
		}
	}

	var got []string
	breaks := append(brokenGoNames(t, current, changed), removedNames(t, current, changed)...)
	for _, b := range unannounced(t, breaks, current, changed) {
		got = append(got, b.name)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got the breaks\n%q, want\n%q", got, want)
	}
}
