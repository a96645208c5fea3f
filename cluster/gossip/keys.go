package gossip

import (
	"bytes"
	"errors"
	"slices"

	"github.com/hashicorp/memberlist"
)

// UpdateGossipKeys makes gossip use the current keys of [Config.TLS]. It must not be called concurrently.
func (m *Member) UpdateGossipKeys() error {
	return setKeys(m.gossip.keyring, m.config.TLS.GossipKeys())
}

// setKeys replaces the keys of a keyring, which is never empty in between. The first key encrypts.
func setKeys(keyring *memberlist.Keyring, keys [][]byte) error {
	var errs []error
	for _, key := range keys {
		errs = append(errs, keyring.AddKey(key))
	}
	errs = append(errs, keyring.UseKey(keys[0]))
	// RemoveKey moves the later keys in a list that gossip may be reading. So remove the last one first.
	for _, old := range slices.Backward(slices.Clone(keyring.GetKeys())) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			errs = append(errs, keyring.RemoveKey(old))
		}
	}
	return errors.Join(errs...)
}
