package auth

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
)

// gossipKeySize selects AES-256.
const gossipKeySize = 32

// GossipKeys returns the current keys, which must not be changed.
// The first key encrypts, and all keys decrypt.
func (d *NodeDir) GossipKeys() [][]byte { return *d.gossipKeys.Get() }

// newGossipKey returns a line for the file of gossip keys.
func newGossipKey() []byte {
	key := make([]byte, gossipKeySize)
	_, _ = rand.Read(key) // never returns an error
	return append(base64.StdEncoding.AppendEncode(nil, key), '\n')
}

func (d *NodeDir) parseGossipKeys(contents [][]byte) (*[][]byte, error) {
	const advice = "generate a key with 'openssl rand -base64 32'"
	var keys [][]byte
	for n, line := range strings.Split(string(contents[0]), "\n") {
		key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(line))
		switch {
		case err == nil && len(key) == 0: // The line is empty.
		case err == nil && len(key) == gossipKeySize:
			keys = append(keys, key)
		default:
			return nil, fmt.Errorf("%s: line %d is not a base64-encoded %d-byte key; %s",
				d.file(GossipKeysFile), n+1, gossipKeySize, advice)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s contains no keys; %s", d.file(GossipKeysFile), advice)
	}
	return &keys, nil
}
