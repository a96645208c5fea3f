package gossip

import (
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

func TestTooLargeMetadataIsRejectedAtTheStart(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1", func(c *Config) { c.Meta = map[string]string{"note": strings.Repeat("x", 500)} })
		n.config.Machine, n.config.Log = newTestMachine(), n.logs.log()
		n.connect()
		_, err := New(t.Context(), n.config)
		if err == nil || !strings.Contains(err.Error(), "shorten --node-meta") {
			t.Fatalf("error %v, want the advice to shorten --node-meta", err)
		}
		n.config.Meta = nil
		n.start()
	})
}

// The metadata must still fit after the node has joined a cluster.
func TestMetadataLimitIncludesTheClusterID(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		n := w.newNode("n1").open()
		largest := 0
		for ; ; largest++ {
			n.config.Meta = map[string]string{"note": strings.Repeat("x", largest)}
			n.Member.config.Meta = n.config.Meta
			if n.gossipMeta().fits() != nil {
				break
			}
		}
		n.stop()
		n.config.Meta = map[string]string{"note": strings.Repeat("x", largest-1)}
		n.start()
		testutil.Eventually(t, testTimeout, func() error {
			if n.gossip.localMeta().ClusterID == "" {
				return errors.New("the metadata has no cluster id yet")
			}
			return nil
		})
		if b, err := n.gossip.localMeta().encode(); err != nil || len(b) != maxMeta {
			t.Errorf("with the cluster id it has %d of %d bytes: %v, want all of them", len(b), maxMeta, err)
		}
		if len(n.logs.lines("can't carry")) > 0 {
			t.Errorf("got %v, want none", n.logs.lines("can't carry"))
		}
	})
}

func TestResolveAddress(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{"127.0.0.2:7302": "127.0.0.2", "[::1]:7302": "::1", ":7302": "0.0.0.0"} {
		if ip, port, err := resolveAddress(address); err != nil || ip != want || port != 7302 {
			t.Errorf("%q is %q and %d (%v), want %q and 7302", address, ip, port, err, want)
		}
	}
}
