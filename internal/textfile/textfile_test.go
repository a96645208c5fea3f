package textfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, content string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadFileDecodes(t *testing.T) {
	for content, want := range map[string]string{
		"":                              "",
		"\uFEFF":                        "",
		"é\r\n":                         "é\r\n",
		"\uFEFFa\n\uFEFFb\n":            "a\nb\n",
		"\xff\xfe\xe9\x00=\xd8\x00\xde": "é😀",
		"\xfe\xff\x00\xe9":              "é",
		"caf\xe9":                       "caf\xe9",
		"\uFEFFcaf\xe9":                 "caf\xe9",
	} {
		if got, err := ReadFile(write(t, content)); err != nil || got == nil || string(got) != want {
			t.Errorf("%q: got %#v, %v; want %q", content, got, err, want)
		}
	}
}

func TestLimit(t *testing.T) {
	full := strings.Repeat("x", int(Small))
	if text, err := ReadFile(write(t, full)); string(text) != full {
		t.Errorf("a file at the limit: got %d bytes, %v", len(text), err)
	}
	path := write(t, full+"x")
	if _, err := ReadFile(path); err == nil || !strings.Contains(err.Error(), path+": file is larger than") {
		t.Errorf("got %v, want an error with the name and the limit", err)
	}
}
