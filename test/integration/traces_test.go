package integration

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

func TestRegistrationThroughAFollowerIsOneTrace(t *testing.T) {
	collector := otlp.Start(t)
	for _, variable := range collector.Env() { // for this process and the nodes
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	c := testcluster.StartProcesses(t, 3, testcluster.StableLeader, "--log-level=debug")
	leader := c.Leader()
	follower := c.Others(leader)[0]
	provider, stop := tracing.Start(t.Context(), slog.Default(), "payments")
	defer stop()
	sdk, err := client.New(client.Config{Addrs: []string{follower.HTTP}, TracerProvider: provider})
	if err != nil {
		t.Fatal(err)
	}
	defer sdk.Close()
	if _, err := sdk.Register(t.Context(), instance("payments", "p1")); err != nil {
		t.Fatal(err)
	}

	request := "muster.Register > PUT > PUT /v1/services/{service}/instances/{id}"
	want := []string{
		"payments : muster.Register",
		"payments : muster.Register > PUT",
		"muster " + follower.Name + ": " + request,
		"muster " + follower.Name + ": " + request + " > write",
		"muster " + follower.Name + ": " + request + " > write > forward",
		"muster " + leader.Name + ": " + request + " > write > forward > propose",
		"muster " + leader.Name + ": " + request + " > write > forward > propose > commit",
		"muster " + leader.Name + ": " + request + " > write > forward > propose > apply",
	}
	waitFor(t, func(context.Context) error {
		spans := collector.Spans()
		var got []string
		for _, s := range spans {
			got = append(got, s.Service+" "+s.Instance+": "+pathTo(s, spans))
		}
		// On a busy machine, the SDK may also have tried another node.
		if slices.ContainsFunc(want, func(line string) bool { return !slices.Contains(got, line) }) ||
			!otlp.Connected(spans) {
			return fmt.Errorf("got the spans\n%s\nwant one trace with\n%s", strings.Join(got, "\n"),
				strings.Join(want, "\n"))
		}
		if id := "trace_id=" + spans[0].TraceID; !strings.Contains(follower.Log(), id) {
			return fmt.Errorf("the log of the follower has no %s", id)
		}
		return nil
	})
}

// pathTo returns the names of the ancestors of a span, and its own.
func pathTo(s otlp.Span, all []otlp.Span) string {
	if parent := slices.IndexFunc(all, func(p otlp.Span) bool { return p.ID == s.ParentID }); parent >= 0 {
		return pathTo(all[parent], all) + " > " + s.Name
	}
	return s.Name
}

// The exporter would wait for an hour, and its queue is full after one write.
// So a request or a stop that waited for it would fail.
func TestCollectorThatIsDownDelaysNothing(t *testing.T) {
	t.Parallel()
	// The kernel accepts connections.
	unresponsive, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unresponsive.Close() })
	for name, address := range map[string]string{
		"unresponsive": unresponsive.Addr().String(), "refusing": testutil.FreeAddress(t),
	} {
		for _, protocol := range []string{"http/protobuf", "grpc"} {
			t.Run(name+" "+protocol, func(t *testing.T) {
				t.Parallel()
				c := testcluster.PrepareProcesses(t, 1, "--bootstrap-expect=1")
				p := c.Nodes[0]
				p.SetEnv("OTEL_EXPORTER_OTLP_ENDPOINT=http://"+address, "OTEL_EXPORTER_OTLP_PROTOCOL="+protocol,
					"OTEL_EXPORTER_OTLP_TIMEOUT=3600000", "OTEL_BSP_EXPORT_TIMEOUT=3600000",
					"OTEL_BSP_MAX_QUEUE_SIZE=4", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=2")
				p.Start()
				c.AwaitReady()
				for n := range 10 {
					register(t, p.HTTP, "payments", fmt.Sprint("p", n))
				}
				if err := p.Stop(); err != nil || !strings.Contains(p.Log(), `level=ERROR msg="tracing error"`) {
					t.Errorf("got the error %v and the log\n%s\n"+
						"want an orderly stop, and the failure of the export in the log", err, p.Log())
				}
			})
		}
	}
}
