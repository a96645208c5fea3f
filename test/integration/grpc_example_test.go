package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

// The programs run as their comments say, with and without TLS.
func TestGRPCExample(t *testing.T) {
	t.Parallel()
	stock, shopper := testcluster.Example(t, "grpc/stock"), testcluster.Example(t, "grpc/shopper")
	for name, test := range map[string]struct {
		flags    []string
		identity string
	}{
		"plaintext":  {},
		"mutual TLS": {[]string{testcluster.Secure}, "shopper"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := testcluster.StartProcesses(t, 1, test.flags...).Nodes[0]
			collector := otlp.Start(t)
			environmentOf := func(program string) []string {
				if test.identity == "" {
					return collector.Env()
				}
				own := auth.Patterns{program}
				permissions := auth.Permissions{Read: auth.Patterns{"stock"}, Write: own, Identity: own}
				return append(collector.Env(), "MUSTER_CA_FILE="+filepath.Join(node.PKI, auth.CAFile),
					"MUSTER_TOKEN="+testcluster.CreateToken(t, node.HTTP, program, permissions).Secret)
			}
			_, nodeAddress, _ := strings.Cut(node.HTTP, "://") // The default of the flag has no scheme either.
			address := testutil.FreeAddress(t)
			server := startUnit(t, stock, environmentOf("stock"), "-muster="+nodeAddress, "-listen="+address)
			server.awaitReady()

			command := exec.CommandContext(t.Context(), shopper, "-muster="+nodeAddress)
			command.Env, command.Stderr = append(os.Environ(), environmentOf("shopper")...), t.Output()
			output, err := command.Output()
			want := fmt.Sprintf("%s reserved 2 items for the identity %q\n", address, test.identity) +
				strings.Repeat(address+" has reserved 2 items in total\n", 3)
			if err != nil || string(output) != want {
				t.Fatalf("shopper returned the error %v, and printed\n%swant\n%s", err, output, want)
			}
			server.stop()
			requireTraceOfShopper(t, collector)
		})
	}
}

func requireTraceOfShopper(t *testing.T, collector *otlp.Receiver) {
	t.Helper()
	all := collector.Spans()
	root := slices.IndexFunc(all, func(s otlp.Span) bool { return s.Name == "shop" })
	if root < 0 {
		t.Fatalf("shopper has exported no span of its own: %+v", all)
	}
	var got []string
	for _, s := range collector.Trace(all[root].TraceID) {
		got = append(got, s.Service+": "+pathTo(s, all))
	}
	slices.Sort(got)
	want := []string{
		"shopper: shop",
		"shopper: shop > stock.Stock/Reserve",
		"shopper: shop > stock.Stock/Watch",
		"stock: shop > stock.Stock/Reserve > stock.Stock/Reserve",
		"stock: shop > stock.Stock/Watch > stock.Stock/Watch",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the spans\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
