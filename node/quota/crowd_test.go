package quota

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestEachCrowdIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		cs := NewConnections(10_000, newMemory(), slog.New(slog.NewTextHandler(&log, nil)))
		for earlier := range 2 {
			for open := 1; open <= 2*crowdSize; open++ {
				connect(cs, "127.0.0.1")
				got, want := strings.Count(log.String(), "many clients"), earlier+min(open/crowdSize, 1)
				if got != want {
					t.Fatalf("got %d log lines after %d connections, want %d", got, open, want)
				}
			}
			time.Sleep(time.Hour)
		}
	})
}

// A load balancer in front of the nodes restarts. The number of connections only returns to what it was.
func TestClientsThatReturnAreACrowd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := NewConnections(10_000, newMemory(), slog.New(slog.DiscardHandler))
		var all []*Conn
		for range 300 {
			time.Sleep(time.Second)
			c, _ := connect(cs, "127.0.0.1")
			if all = append(all, c); cs.Crowded() {
				t.Fatalf("%d clients that came one by one are a crowd", len(all))
			}
		}
		for _, c := range all {
			_ = c.Close()
		}
		for range all {
			connect(cs, "127.0.0.1")
		}
		if !cs.Crowded() {
			t.Error("the clients that have returned are no crowd")
		}
	})
}
