package grpcresolver_test

import (
	"net"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// withPolicy returns a source in which the version of each server is its ID.
func withPolicy(t *testing.T, p registry.Policy, servers ...*server) lb.Source {
	t.Helper()
	reg := registry.New()
	p.Service = "payments"
	if err := reg.SetPolicy(p); err != nil {
		t.Fatal(err)
	}
	for _, s := range servers {
		i := s.instance()
		i.Metadata = map[string]string{"version": s.id}
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	return lb.Local(reg)
}

type lateListener struct {
	net.Listener
	from time.Time
}

func (l lateListener) Accept() (net.Conn, error) {
	time.Sleep(time.Until(l.from))
	return l.Listener.Accept()
}

// startLate starts a server whose connections are ready only after a delay.
func startLate(t *testing.T, id string, delay time.Duration) *server {
	return serve(t, id, lateListener{network.Listen(), time.Now().Add(delay)})
}

func TestSplitHoldsFromTheFirstCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable, canary := startLate(t, "stable", 100*time.Millisecond), startServer(t, "canary")
		client := newClient(t, withPolicy(t, registry.Policy{Split: registry.Split{"canary": 20}}, stable, canary))
		if failed := callMany(t, client, 4, 500); failed > 0 || canary.calls.Load() < 45 || canary.calls.Load() > 160 {
			t.Errorf("%d of 500 calls failed, and the canary got %d", failed, canary.calls.Load())
		}
		canary.Stop()
		synctest.Wait()
		if failed := callMany(t, client, 4, 100); failed > 0 {
			t.Errorf("%d calls failed without the canary", failed)
		}
	})
}

func TestShareOfZeroGetsNoCallsWhileOthersHaveNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable, bad := startLate(t, "stable", 3*time.Second), startServer(t, "bad")
		client := newClient(t, withPolicy(t, registry.Policy{Split: registry.Split{"bad": 0}}, stable, bad))
		if address, err := call(t.Context(), client); address != stable.address {
			t.Errorf("the first call went to %q, with the error %v", address, err)
		}
		stable.Stop()
		synctest.Wait()
		if _, err := call(t.Context(), client); status.Code(err) != codes.Unavailable || bad.calls.Load() > 0 {
			t.Errorf("got %v, and %d calls for the share of 0", err, bad.calls.Load())
		}
	})
}

func TestMetadataPinsAndIsSticky(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hidden, hung := startLate(t, "hidden", 100*time.Millisecond), startLate(t, "hung", time.Minute)
		policy := registry.Policy{
			Split: registry.Split{"a": 50, "b": 50}, PinHeader: "Muster-Version",
			Sticky: registry.Sticky{Header: "X-User"},
		}
		client := newClient(t, withPolicy(t, policy, startServer(t, "a"), startServer(t, "b"), hidden, hung))
		callWith := func(key, value string) string {
			address, err := call(metadata.AppendToOutgoingContext(t.Context(), key, value), client)
			if err != nil {
				t.Fatal(err)
			}
			return address
		}
		if callWith("muster-version", "hidden") != hidden.address {
			t.Error("the pin was ignored")
		}
		callWith("muster-version", "hung")
		for user := range 30 {
			if first := callWith("x-user", strconv.Itoa(user)); callWith("x-user", strconv.Itoa(user)) != first {
				t.Errorf("user %d has changed the version", user)
			}
		}
	})
}
