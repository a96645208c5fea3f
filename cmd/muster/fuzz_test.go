package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"
)

// FuzzSettings parses a configuration file and sets the flags of the server from it. It starts nothing.
func FuzzSettings(f *testing.F) {
	f.Add([]byte("node-id: &name n1\nzone: *name\njoin: [a, b]\nnode-meta: {a: b}\nbootstrap-expect: 3\ndata-dir:\n"))
	f.Add([]byte("check-allow:\n  - 10.0.0.0/8\ncheck-deny: 10.0.0.1,::1\ndisk-reserve: 1GiB\ndead-after: 1h\n" +
		"node-meta: a=b,c=d\n"))
	path := filepath.Join(f.TempDir(), "muster.yaml")
	f.Fuzz(func(t *testing.T, text []byte) {
		must(t, os.WriteFile(path, text, 0o600))
		server := newCommand(t, "muster server")
		_ = prepare(server, "--config", path)
		server.Flags().VisitAll(func(f *pflag.Flag) { _ = f.Value.String() })
	})
}
