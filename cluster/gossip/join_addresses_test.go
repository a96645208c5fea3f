package gossip

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestResolve(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"127.0.0.1:7302": "127.0.0.1:7302", "[::1]:7302": "[::1]:7302", "[::ffff:127.0.0.1]:7302": "127.0.0.1:7302",
		":65535": "0.0.0.0:65535",
	} {
		if got, err := Resolve(t.Context(), address); err != nil || len(got) != 1 || got[0].String() != want {
			t.Errorf("%s: %v, %v, want %v", address, got, err, want)
		}
	}
	got, err := Resolve(t.Context(), "localhost:7302")
	if err != nil || len(got) == 0 {
		t.Fatalf("localhost: %v, %v, want loopback addresses", got, err)
	}
	for _, address := range got {
		if !address.Addr().IsLoopback() {
			t.Errorf("localhost is resolved to %v, want loopback addresses", got)
		}
	}
	for _, address := range []string{
		"", "nowhere", "127.0.0.1:", "127.0.0.1:http", "127.0.0.1:65536", "127.0.0.1:-1", "::1:7302",
	} {
		if got, err := Resolve(t.Context(), address); err == nil ||
			!strings.Contains(err.Error(), strconv.Quote(address)) {
			t.Errorf("%q is %v (%v), want an error that names the address", address, got, err)
		}
	}
}

const joinWarning = "no response from any join address"

func TestJoinWithoutResponseIsLoggedNowAndThen(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		m, logs := w.start("127.0.0.1:1")
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			m.Run(ctx)
			close(done)
		}()
		for _, want := range []struct {
			after    time.Duration
			warnings int
		}{
			{joinWarningDelay - shortJoinPause, 0}, {joinWarningDelay + 2*shortJoinPause, 1},
			{6 * joinWarningDelay, 1}, {8 * joinWarningDelay, 2},
		} {
			time.Sleep(time.Until(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Add(want.after)))
			if n := len(logs.Lines(joinWarning)); n != want.warnings {
				t.Errorf("after %v there are %d warnings, want %d", want.after, n, want.warnings)
			}
		}
		cancel()
		<-done
		if tries := len(logs.Lines("failed to contact join address")); tries < 100 {
			t.Errorf("%d tries, want at least 100", tries)
		}
	})
}

func TestNodeWithoutJoinAddressesLogsNoWarning(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		m, logs := w.start()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		m.Run(ctx)
		if warnings := logs.Lines("WARN"); len(warnings) > 0 {
			t.Errorf("got %v, want none", warnings)
		}
	})
}

func TestUnresponsiveJoinAddressDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		const unresponsive = "127.0.9.9:7301"
		listener, _ := w.NewTransport("127.0.9.9").Listen(t.Context(), unresponsive)
		defer listener.Close()
		other, _ := w.start()
		m, _ := w.start(unresponsive, "127.0.0.1:1", "no address", other.Self().GossipAddr)
		began := time.Now()
		joined := make(chan struct{})
		go func() {
			m.joinGossip(t.Context())
			close(joined)
		}()
		for len(m.Nodes()) < 2 {
			select {
			case <-joined:
				if len(m.Nodes()) < 2 {
					t.Fatal("the live node was not found")
				}
			case <-time.After(time.Millisecond):
			}
		}
		if took := time.Since(began); took >= gossipTimeout {
			t.Errorf("the live node was found after %v, want less than %v", took, gossipTimeout)
		}
		<-joined

		// Known nodes are not contacted again.
		m.config.Join = []string{other.Self().GossipAddr}
		began = time.Now()
		m.joinGossip(t.Context())
		if took := time.Since(began); took > 0 {
			t.Errorf("the second call took %v, want 0", took)
		}
	})
}
