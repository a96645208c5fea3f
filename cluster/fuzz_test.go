package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// FuzzPeerInput passes bytes to the handler of a call on a node in a simulated network. Nothing may panic or hang.
func FuzzPeerInput(f *testing.F) {
	const member = `{"raft_id": "r2", "name": "n2", "peer": "127.0.0.9:7301", "command_version": 2}`
	const vote = `{"cluster_id": "c", "voters": [` + member + `], "forced": true}`
	inputs := []struct {
		seed string
		send func(t *testing.T, b []byte)
	}{
		{vote, callOf("bootstrap/can-vote", 3)},
		{vote, callOf("bootstrap/vote", 3)},
		{"true", callOf("bootstrap/init", 3)},
		{member, callOf("join", 1)},
		{`"r2"`, callOf("role", 1)},
		{"\x0a\x06\x0a\x01a\x12\x01t\x0a\x00", callOf("propose", 1)},
		{`{"leader": "r2", "term": 2}`, callOf("leader-gone", 1)},
		{`"r2"`, callOf("transfer-leadership", 1)},
		{`{"raft_id": "r2", "force": true, "reason": "old"}`, callOf("remove", 1)},
		{`"r2"`, callOf("announce", 1)},
		{"\x0a\x06status", callOf("relay", 1)},
		{`{"voters": ["r2", "r3"], "majority": 2}`, callOf("sync-majority", 1)},
	}
	for n, input := range inputs {
		f.Add(uint8(n), []byte(input.seed))
	}
	f.Fuzz(func(t *testing.T, input uint8, b []byte) { inputs[int(input)%len(inputs)].send(t, b) })
}

// callOf returns a function that sends a request to a single node. The node is the leader if it expects one voter.
// Otherwise it has no cluster.
func callOf(name string, expect int) func(*testing.T, []byte) {
	return func(t *testing.T, request []byte) {
		simulate(t, func(t *testing.T, w *testNetwork) {
			var n *testNode
			if expect == 1 {
				n = w.startCluster(1).leader()
			} else {
				n = w.newNode("n1", func(c *Config) { c.Self.BootstrapExpect = expect }).start()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := n.Port.CallLocal(ctx, name, request); name != "relay" &&
				strings.HasPrefix(fmt.Sprint(err), "unknown peer RPC") {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // Background work uses what the call has stored.
			if expect == 1 {
				n.commit("after the call")
			}
		})
	}
}
