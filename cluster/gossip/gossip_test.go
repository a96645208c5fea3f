package gossip

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/cluster/peer"
)

// The metadata must still fit after the node has joined a cluster.
func TestMetadataLimitIncludesTheClusterID(t *testing.T) {
	t.Parallel()
	var largest *Gossip
	for size := range maxMeta {
		if g, err := New(Config{}, peer.Info{Meta: map[string]string{"note": strings.Repeat("x", size)}}, nil,
			slog.Default()); err == nil {
			largest = g
		}
	}
	largest.SetCluster(ulid.Make().String())
	if size := len(encodeMeta(largest.Self())); size != maxMeta {
		t.Errorf("with the cluster id it has %d of %d bytes, want all of them", size, maxMeta)
	}
}

func TestResolveAddress(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"127.0.0.2:7302": "127.0.0.2", "[::1]:7302": "::1", ":7302": "0.0.0.0",
	} {
		if ip, port, err := resolveAddress(address); err != nil || ip != want || port != 7302 {
			t.Errorf("%q is %q and %d (%v), want %q and 7302", address, ip, port, err, want)
		}
	}
}

// packetCounter counts the packets that a node sends, and those of them that are sent between two heartbeats.
type packetCounter struct {
	memberlist.Transport
	all, between atomic.Int64
}

func (c *packetCounter) WriteTo(packet []byte, address string) (time.Time, error) {
	c.all.Add(1)
	if now := time.Now(); now.Sub(now.Truncate(raftHeartbeat)) > raftHeartbeat/10 {
		c.between.Add(1)
	}
	return c.Transport.WriteTo(packet, address)
}

func TestIdleNodeGossipsTogetherWithTheHeartbeats(t *testing.T) {
	simulate(t, func(t *testing.T, w *testNetwork) {
		first, _ := w.start()
		time.Sleep(raftHeartbeat / 2)
		packets := &packetCounter{Transport: w.NewTransport("127.0.0.9")}
		config := Config{Listen: "127.0.0.9:0", Transport: packets}
		g, err := New(config, peer.Info{RaftID: "R9", Name: "n"}, nil, slog.New(slog.DiscardHandler))
		if err == nil {
			err = g.Start(t.Context(), noMembers{}, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = g.Stop() }()
		if _, err := g.list.Load().Join([]string{first.list.Load().LocalNode().Address()}); err != nil {
			t.Fatal(err)
		}

		time.Sleep(5 * time.Second) // Memberlist delays the first tick at random.
		packets.between.Store(0)
		time.Sleep(time.Minute)
		if all, between := packets.all.Load(), packets.between.Load(); all < 60 || between > 0 {
			t.Errorf("%d of %d packets were sent between heartbeats, want none of at least 60", between, all)
		}
	})
}
