package cli

import (
	"net"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

func TestUnreachableAdvice(t *testing.T) {
	for _, test := range []struct{ settings, listening, want string }{
		{"", "192.0.2.1:80", "'muster dev'"},
		{"", "192.0.2.1:7300", "--addr 192.0.2.1:7300; if it has TLS enabled, you also need credentials"},
		{"data-dir: /d", "192.0.2.1:80", "if a node should be running on this machine"},
		{"http-addr: n1:7300\ntls-dir: /tls", "192.0.2.1:80", "use --addr n1:7300 with credentials"},
		{"http-addr: 0.0.0.0:8500\nadvertise-http: n1:8500", "192.0.2.1:80", "--addr n1:8500;"},
	} {
		file := filepath.Join(t.TempDir(), "muster.yaml")
		if test.settings != "" {
			testutil.WriteFile(t, file, test.settings)
		}
		if got := unreachableAdvice(file,
			[]netip.AddrPort{netip.MustParseAddrPort(test.listening)}); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	own := netip.MustParseAddrPort(listener.Addr().String())
	if runtime.GOOS == "linux" && !slices.Contains(listeningAddresses(), own) {
		t.Errorf("%s is not among %v", own, listeningAddresses())
	}
}
