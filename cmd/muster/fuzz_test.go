package main

import (
	"io"
	"testing"
)

// FuzzSettings parses a configuration file and sets the flags of the server from it. It starts nothing.
func FuzzSettings(f *testing.F) {
	f.Add([]byte("node-id: &name n1\nzone: *name\njoin: [a, b]\nnode-meta: {a: b}\nbootstrap-expect: 3\ndata-dir:\n"))
	f.Add([]byte("check-allow:\n  - 10.0.0.0/8\ncheck-deny: 10.0.0.1,::1\ndisk-reserve: 1GiB\ndead-after: 1h\n" +
		"node-meta: a=b,c=d\n"))
	f.Fuzz(func(_ *testing.T, text []byte) {
		file := &configFile{lines: map[string]int{}, values: map[string]any{}}
		if file.parse(text) != nil {
			return
		}
		p := &program{stdout: io.Discard, stderr: io.Discard, environ: func() []string { return nil }}
		server := serverCommand(p.root(new(bool)))
		_ = file.selectKeys(server)
		for name, value := range file.values {
			if flag := server.Flags().Lookup(name); flag != nil && setFlag(flag, value) == nil {
				_ = flag.Value.String()
			}
		}
		_ = refuseZeros(server.Flags())
	})
}
