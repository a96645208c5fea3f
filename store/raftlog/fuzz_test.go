package raftlog

import (
	"bytes"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store/codec"
)

// FuzzRecords reads bytes as the record of the vote, the checksum file of a snapshot, and the checksum of a log entry.
func FuzzRecords(f *testing.F) {
	f.Add([]byte(`{"format": 1, "raft_id": "r1", "values": {"CurrentTerm": "AAAAAAAAAAc="}, "closed": {}}`))
	f.Add(withChecksum(&raft.Log{Index: 1}).Extensions)
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, record := range [][]byte{b, codec.AppendChecksummed(nil, b)} {
			_ = codec.DecodeJSON(record, new(checksumFile))
			votes := &stableStore{writer: new(fileWriter), bolt: raft.NewInmemStore()}
			_ = votes.bolt.Set(stableKey, record)
			if _, err := votes.load(); err == nil {
				_, _ = votes.GetUint64([]byte("CurrentTerm"))
			}
		}
		_ = verify(1, &raft.Log{Index: 1, Extensions: b})
		entry := withChecksum(&raft.Log{Index: 1, Data: b, Extensions: b})
		if err := verify(1, entry); err != nil || !bytes.Equal(entry.Extensions, b) {
			t.Errorf("an entry is read with the extensions %q and the error %v, want %q", entry.Extensions, err, b)
		}
	})
}
