package gossip

import (
	"log/slog"
	"strings"
	"testing"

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
