package cluster

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
)

// FuzzPeerInput passes bytes to a decoder, or to the handler of a call on a node in a simulated network. Nothing may panic or hang.
func FuzzPeerInput(f *testing.F) {
	const server = `{"raft_id": "r2", "name": "n2", "peer": "127.0.0.9:7301", "command_version": 2}`
	const vote = `{"cluster_id": "c", "servers": [` + server + `], "forced": true}`
	meta, _ := nodeMeta{Name: "n1", HTTPAddr: "127.0.0.1:1", Extra: map[string]string{"a": "b"}}.encode()
	identity, _ := encodeIdentity(identityRecord{RaftID: "r1", ClusterID: "c"})
	commands := commandBatch{{[]byte("a"), traceparent}, {data: []byte(refusedPrefix)}, {}}
	outcomes := outcomeBatch{encodeOutcome(newTestMachine(), "a", nil), encodeOutcome(nil, nil, fault.Unknown(fault.ErrTimeout))}
	inputs := []struct {
		seed   string
		decode func(t *testing.T, b []byte)
	}{
		{string(meta), func(_ *testing.T, b []byte) { decodeMeta(&memberlist.Node{Meta: b}).url() }},
		{string(identity), func(_ *testing.T, b []byte) { _, _ = decodeIdentity(b) }},
		{`{"raft_id": "r1", "vote": ` + vote + `}`, func(_ *testing.T, b []byte) { // with a valid checksum
			sum, _ := checksumOf(b)
			file, _ := json.Marshal(identityFile{Format: identityFormat, Checksum: sum, Node: b})
			_, _ = decodeIdentity(file)
		}},
		{"n1/r1/1@127.0.0.1:1", func(_ *testing.T, b []byte) { parseServer(string(b)) }},
		{string(confirmation{1, 2}.encode()), func(_ *testing.T, b []byte) { _, _ = decodeConfirmation(b) }},
		{string(codec.Append(nil, outcomes.fields)), func(_ *testing.T, b []byte) {
			decoded, _ := decodeOutcomes(b, len(outcomes))
			for _, o := range decoded {
				if _, err := o.decode(newTestMachine()); err != nil {
					encodeOutcome(nil, nil, err) // A node that relays the call does this.
				}
			}
		}},
		{vote, callOf(callCanVote, 3)},
		{vote, callOf(callVote, 3)},
		{"true", callOf(callInit, 3)},
		{server, callOf(callJoin, 1)},
		{"r2", callOf(callRole, 1)},
		{"a", callOf(callPropose, 1)},
		{string(codec.Append(nil, commands.fields)), callOf(callProposeBatch, 1)},
		{`{"leader": "r2", "term": 2}`, callOf(callLeaderGone, 1)},
		{"r2", callOf(callTransfer, 1)},
		{`{"raft_id": "r2", "force": true, "reason": "old"}`, callOf(callRemove, 1)},
		{`{"term": 1, "reason": "stop"}`, callOf(callAnnounceTransfer, 1)},
		{string(relayRequest(callStatus, nil)), callOf(callRelay, 1)},
		{`{"voters": ["r2", "r3"], "majority": 2}`, callOf(workaround.CallSyncMajority, 1)},
	}
	for n, input := range inputs {
		f.Add(uint8(n), []byte(input.seed))
	}
	f.Fuzz(func(t *testing.T, input uint8, b []byte) { inputs[int(input)%len(inputs)].decode(t, b) })
}

// callOf returns a function that sends a request to a single node. The node is the leader if it expects one voter. Otherwise it has
// no cluster.
func callOf(name string, expect int) func(*testing.T, []byte) {
	return func(t *testing.T, request []byte) {
		simulate(t, func(t *testing.T, w *testNetwork) {
			var n *testNode
			if expect == 1 {
				n = w.startCluster(1).leader()
			} else {
				n = w.newNode("n1", func(c *Config) { c.BootstrapExpect = expect }).start()
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, _ = n.port.CallLocal(ctx, name, request)
			time.Sleep(time.Second) // Background work uses what the call has stored.
			if expect == 1 {
				n.commit("after the call")
			}
		})
	}
}
