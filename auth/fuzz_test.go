package auth

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// FuzzParse passes bytes to a parser of files, secrets or patterns.
func FuzzParse(f *testing.F) {
	dir := f.TempDir()
	if err := Init(dir, DefaultCluster, Subject{Role: RoleNode, Name: "n1"}); err != nil {
		f.Fatal(err)
	}
	read := func(path ...string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, filepath.Join(path...)))
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	files := [][]byte{
		read("n1", CAFile), read("n1", CertificateFile), read("n1", KeyFile), read(ServicesCAFile),
		read(ServicesKeyFile),
	}
	replacing := func(n int) func(*testing.T, []byte) {
		return func(_ *testing.T, b []byte) {
			contents := slices.Clone(files)
			contents[n] = b
			_, _ = new(NodeDir).parseCertificates(contents)
		}
	}
	parsers := []struct {
		seed  []byte
		parse func(t *testing.T, b []byte)
	}{
		{files[0], replacing(0)},
		{files[1], replacing(1)},
		{files[2], replacing(2)},
		{files[3], replacing(3)},
		{files[4], replacing(4)},
		{read(CAKeyFile), func(t *testing.T, b []byte) {
			dir := t.TempDir()
			if err := writeFiles(dir, nil, file{CAFile, files[0], publicMode},
				file{CAKeyFile, b, keyMode}); err != nil {
				t.Fatal(err)
			}
			_, _ = OpenCA(dir, "")
		}},
		{read("n1", GossipKeysFile), func(_ *testing.T, b []byte) { _, _ = new(NodeDir).parseGossipKeys([][]byte{b}) }},
		{[]byte(" muster_ABC\n"), func(t *testing.T, b []byte) {
			if secret, err := ParseSecret(string(b)); err == nil && strings.ContainsAny(string(secret), " \r\n\x00") {
				t.Errorf("the secret %q is accepted, but can't be sent in a header", string(secret))
			}
		}},
		{[]byte("pay* payments"), func(t *testing.T, b []byte) {
			pattern, service, _ := strings.Cut(string(b), " ")
			p := Patterns{pattern}
			if p.Validate("read") == nil && p.Match(service) &&
				!strings.HasPrefix(service, strings.TrimSuffix(pattern, "*")) {
				t.Errorf("the pattern %q matches the service %q, want no match", pattern, service)
			}
		}},
	}
	for n, parser := range parsers {
		f.Add(uint8(n), parser.seed)
	}
	f.Fuzz(func(t *testing.T, parser uint8, b []byte) { parsers[int(parser)%len(parsers)].parse(t, b) })
}
