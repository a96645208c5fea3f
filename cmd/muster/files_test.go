package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/musterhq/muster/internal/testutil"
)

// forEachEncoding runs a test with each way in which editors and shells save text.
func forEachEncoding(t *testing.T, test func(t *testing.T, save func(path, text string))) {
	crlf := strings.NewReplacer("\n", "\r\n").Replace
	utf16 := func(order unicode.Endianness) func(string) string {
		return func(text string) string {
			encoded, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(crlf(text))
			return encoded
		}
	}
	for name, encode := range map[string]func(string) string{
		"LF":               func(text string) string { return text },
		"CRLF":             crlf,
		"no final newline": strings.TrimSpace,
		"UTF-8 with BOM":   func(text string) string { return "\uFEFF" + crlf(text) },
		"UTF-16LE":         utf16(unicode.LittleEndian),
		"UTF-16BE":         utf16(unicode.BigEndian),
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			test(t, func(path, text string) { testutil.WriteFile(t, path, encode(text)) })
		})
	}
}

func TestDocumentsInEachEncoding(t *testing.T) {
	forEachEncoding(t, func(t *testing.T, save func(path, text string)) {
		addr := serveCluster(t)
		save("a.YAML", "owner: a\ninstances:\n  - service: a\n    address: 127.0.0.1\n    port: 1\n"+
			"    tags:\n      - é/😀\n---\n")
		save("b.Json", `{"owner": "b", "instances": [`+"\n\t"+
			`{"service": "b", "address": "127.0.0.1", "port": 2, "tags": ["\u00e9\/\ud83d\ude00"]}]}`+"\n")
		run(t, addr, "apply -f .").wantOutput("2 changes")
		run(t, addr, "discover a -o json").wantOutput(`"é/😀"`)
		run(t, addr, "discover b -o json").wantOutput(`"é/😀"`)

		for _, policy := range []string{"split:\n  a/😀: 5\n---\n", `{"split": {"a\/\ud83d\ude00": 5}}` + "\n"} {
			save("policy", policy)
			run(t, addr, "policy a -f policy").wantSuccess()
			run(t, addr, "policy a -o json").wantOutput(`"a/😀": 5`)
			run(t, addr, "policy a --delete").wantSuccess()
		}

		for _, settings := range []string{
			"node-meta:\n  a: /😀\n---\n", `{"node-meta": {"a": "\/\ud83d\ude00"}}` + "\n",
		} {
			save("settings", settings)
			c, r := serverConfig(t, nil, "--data-dir d --config settings")
			if got := c.Meta["a"]; got != "/😀" {
				t.Errorf("%q: got %q; %s", settings, got, r.stderr)
			}
		}
	})
}

func TestTLSFilesInEachEncoding(t *testing.T) {
	forEachEncoding(t, func(t *testing.T, save func(path, text string)) {
		run(t, "", "tls init --node n1=127.0.0.1").wantSuccess()
		paths, _ := filepath.Glob("pki/*.*")
		ofNode, _ := filepath.Glob("pki/n1/*")
		for _, path := range append(paths, ofNode...) {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			save(path, string(text))
		}
		run(t, "", "server --check --data-dir d --tls-dir pki/n1 --config pki/n1/muster.yaml").wantSuccess()
		run(t, "", "tls issue --node n2=127.0.0.1").wantSuccess()
		run(t, "", "server --check --data-dir d --tls-dir pki/n2").wantSuccess()
	})
}

func TestTokenFilesInEachEncoding(t *testing.T) {
	forEachEncoding(t, func(t *testing.T, save func(path, text string)) {
		save("token", "muster_secret\n")
		echo := serveHandler(t, func(w http.ResponseWriter, r *http.Request) {
			http.Error(w, "<"+r.Header.Get("Authorization")+">", http.StatusForbidden)
		})
		for _, r := range []result{
			run(t, echo, "services --token-file token"),
			run(t, serveCluster(t), "sync consul old --dry-run --service a --from-token-file token --from "+echo),
		} {
			if !strings.Contains(r.stderr, "<Bearer muster_secret>") {
				t.Errorf("the token did not arrive: %s", r.stderr)
			}
		}
	})
}

func TestEndlessFilesAreRefused(t *testing.T) {
	addr := serveCluster(t)
	for line, status := range map[string]int{
		"apply -f":              exitUsage,
		"policy a -f":           exitUsage,
		"services --config":     exitUsage,
		"services --token-file": exitFailed,
		"services --ca-file":    exitFailed,

		"sync consul old --service a --from " + addr + " --from-token-file": exitFailed,
	} {
		run(t, addr, line, "/dev/zero").wantError(status, "/dev/zero: file is larger than the limit")
	}
}

// The units have RestartPreventExitStatus=2, and another program may deliver the files a moment later.
func TestUnusableCredentialFileIsNoUsageError(t *testing.T) {
	t.Chdir(t.TempDir())
	testutil.WriteFile(t, "empty", "")
	testutil.WriteFile(t, "half", "-----BEGIN CERTIFICATE-----\nMIIB")
	addr := unusedAddress(t)
	lines := []string{"server --data-dir d --check --tls-dir"}
	for _, command := range []string{
		"proxy --listen 127.0.0.1:0", "run web --address 127.0.0.1 --port 1", "why --follow", "watch web",
		"register web --address 127.0.0.1 --port 1 --ttl 10s --keep", "services",
		"sync cluster b --service a --from " + addr,
	} {
		lines = append(lines, command+" --token-file", command+" --ca-file", command+" --tls-dir")
	}
	for _, source := range []string{"consul", "kubernetes", "cluster"} {
		command := "sync " + source + " b --service a --from " + strings.Replace(addr, "http:", "https:", 1)
		lines = append(lines, command+" --from-token-file", command+" --from-ca-file")
	}
	for _, line := range lines {
		for _, file := range []string{"missing", "empty", "half"} {
			if r := run(t, addr, line, file); r.status != exitFailed || !strings.Contains(r.stderr, file) {
				t.Errorf("%s %s: exit status %d, want %d; %s", line, file, r.status, exitFailed, r.stderr)
			}
		}
	}
}
