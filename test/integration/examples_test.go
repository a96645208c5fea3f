package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

// example is a running application from the directory examples.
type example struct {
	t       *testing.T
	command *exec.Cmd
	log     string // path of the standard error
}

func startExample(t *testing.T, path string, env []string, args ...string) *example {
	t.Helper()
	log, err := os.CreateTemp(t.TempDir(), "log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	e := &example{t: t, command: exec.CommandContext(t.Context(), path, args...), log: log.Name()}
	e.command.Env, e.command.Stderr = append(os.Environ(), env...), log
	e.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := e.command.Start(); err != nil {
		t.Fatal(err)
	}
	return e
}

func (e *example) readLog() string {
	b, err := os.ReadFile(e.log)
	if err != nil {
		e.t.Fatal(err)
	}
	return string(b)
}

func (e *example) stop() {
	e.t.Helper()
	if err := errors.Join(e.command.Process.Signal(syscall.SIGTERM), e.command.Wait()); err != nil {
		e.t.Fatalf("%s: %v\n%s", e.command, err, e.readLog())
	}
}

// The example shop must serve all customers while instances of payments are replaced.
func TestShopExample(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	registryFlag := "-muster=" + strings.Join(c.URLs(), ",")
	payments, address := testcluster.Example(t, "payments"), testutil.FreeAddress(t)
	collector := otlp.Start(t)
	withGRPC := append(collector.Env(), "OTEL_EXPORTER_OTLP_PROTOCOL=grpc")
	shop := startExample(t, testcluster.Example(t, "shop"), withGRPC, registryFlag, "-listen="+address)
	chargedBy := map[string]bool{}
	buy := func(ctx context.Context) error {
		response, err := testcluster.Do(ctx, http.MethodPost, "http://"+address+"/buy", "")
		if err != nil || response.Status != http.StatusOK {
			return fmt.Errorf("%d %s, error %w", response.Status, response.Body, err)
		}
		var receipt struct {
			By string `json:"charged_by"`
		}
		err = response.Decode(&receipt)
		chargedBy[receipt.By] = true
		return err
	}
	current := startExample(t, payments, collector.Env(), registryFlag)
	waitFor(t, buy)
	for range 3 {
		next := startExample(t, payments, collector.Env(), registryFlag)
		waitFor(t, func(context.Context) error {
			if log := next.readLog(); !strings.Contains(log, "instance is ready") {
				return fmt.Errorf("payments does not serve: %s", log)
			}
			return nil
		})
		for n := range 20 {
			if n == 10 {
				current.stop()
			}
			if err := buy(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		current = next
	}
	shop.stop()
	current.stop()
	charges := slices.DeleteFunc(collector.Spans(), func(s otlp.Span) bool {
		return s.Service != "payments" || s.Kind != "server"
	})
	if len(chargedBy) < 3 || len(charges) < 40 {
		t.Errorf("%d instances of payments exported %d spans, want at least 3 and 40", len(chargedBy), len(charges))
	}
	requireTraces(t, collector.Spans(), charges)
}

// requireTraces checks that each span of payments belongs to a call of the shop, and this call to a request of a
// customer.
func requireTraces(t *testing.T, all, payments []otlp.Span) {
	t.Helper()
	byID := map[string]otlp.Span{}
	for _, s := range all {
		byID[s.ID] = s
	}
	for _, charge := range payments {
		call := byID[charge.ParentID]
		request := byID[call.ParentID]
		if call.Service != "shop" || call.Kind != "client" || request.Kind != "server" ||
			charge.TraceID != call.TraceID || call.TraceID != request.TraceID ||
			call.Attributes["server.address"] != "payments" || call.Attributes["network.peer.port"] == "" {
			t.Fatalf("incomplete trace:\n%+v\n%+v\n%+v", request, call, charge)
		}
	}
}
