package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// commit replaces the state with the staged snapshot. After an error it has changed nothing.
func (s restoreStep) commit(t *txn) error {
	backup, err := readStaged(t, s.data)
	if err != nil {
		return err
	}
	tokens, err := s.tokens.choose(t.state.Tokens(), backup.Tokens())
	if err != nil {
		return err
	}

	before := t.state.Registry
	t.state = t.state.Restored(backup)
	t.registry = backup.Registry.Txn()
	t.replaced = true

	result := store.RestoreResult{ID: s.id, Index: t.entry.index, Recent: true}
	store.Set(&t.state, tokens)
	store.Set(&t.state, t.state.Restore().Finish(result))
	store.Set(&t.state, t.machine.history.RecordRestore(t.state.History(), t.origin(s.by), before, backup.Registry))
	return nil
}

// readStaged returns the state in the staged snapshot, with what a restore keeps of the present one.
// All indexes from the snapshot's registry are set to the index of the entry.
//
// It validates the records like [Inspect], because another node can stage any bytes. So a change of
// the rules for a stored record needs a new command version.
func readStaged(t *txn, checksum []byte) (store.State, error) {
	state, e := &t.state, t.entry
	sum := sha256.New()
	var readers []io.Reader
	for _, chunk := range state.Restore().Chunks() {
		sum.Write(chunk) // never returns an error
		readers = append(readers, bytes.NewReader(chunk))
	}
	if !bytes.Equal(sum.Sum(nil), checksum) {
		const format = "%w: checksum of the staged snapshot does not match the upload; " +
			"nothing was changed, so try again"
		return store.State{}, fmt.Errorf(format, fault.ErrConflict)
	}

	txn := catalog.NewState().Txn()
	txn.FinishRestore(e.index)
	txn.SetTime(e.time())
	loader := state.Loader()
	rollouts := newRolloutRestore(state.Registry, t.revision())
	leases := newLeaseRestore(t)
	loader.Registry.Visit = func(i *registry.Instance) {
		if leases.replaces(i) {
			return
		}
		rollouts.addInstance(i)
		resetRestoredInstance(i, e.index)
		leases.add(txn, i)
	}
	backup, _, err := readSnapshot(io.MultiReader(readers...), loader)
	if err != nil {
		return backup, fmt.Errorf("%w: cannot read staged snapshot: %w; nothing was changed", fault.ErrConflict, err)
	}

	for _, m := range leases.hostMaintenances(backup.Registry) {
		m.CreateIndex = e.index
		m.ModifyIndex = e.index
		if err := txn.RestoreHostMaintenance(m); err != nil {
			return backup, err
		}
	}
	leases.keepLive(txn)

	// Drop a maintenance that is retained for a registered instance. The deregistration of that
	// instance would retain a second one with the same key.
	registered := func(m *catalog.RetainedMaintenance) bool { return txn.Instance(m.Service, m.ID) != nil }
	txn.RestoreRetained(slices.DeleteFunc(slices.Clone(backup.Registry.Retained()), registered))

	for p := range backup.Registry.Policies() {
		p.ModifyIndex = e.index
		if !t.follows(2) { // In command version 1, a restore disables automatic rollouts.
			p.AutoRollout = nil
		}
		p.Rollouts = rollouts.ofBackup(p)
		if err := txn.SetPolicy(e.index, p.Service, p); err != nil {
			return backup, err
		}
	}
	if t.follows(2) {
		if err := rollouts.keepLive(txn); err != nil {
			return backup, err
		}
	}
	if err := leases.keepSplits(txn); err != nil {
		return backup, err
	}

	err = keepEnforcedRules(state.Registry, txn, e.index)
	backup.Registry = txn.Commit()
	return backup, err
}

// resetRestoredInstance gives an instance of a backup the index of the restore, and clears what was
// true only at the time of the backup.
func resetRestoredInstance(i *registry.Instance, index uint64) {
	i.CreateIndex = index
	i.ModifyIndex = index
	i.Incarnation = index
	if i.Lease != nil {
		i.LeaseIndex = index
	}

	// The process in the snapshot must not supersede the one that runs now.
	i.RegistrationID = ""
	i.Superseded = nil

	for n := range i.Checks {
		c := &i.Checks[n]
		c.Preserved = false // The health checks decide it again.
		if c.LeaseIndex != 0 {
			c.LeaseIndex = index
		}
	}
}

// keepEnforcedRules copies the access rules that are enforced now into a restored state. An old
// snapshot must not give access back to a caller that is refused, just as it does not bring back a
// revoked token.
func keepEnforcedRules(present *catalog.State, restored *catalog.Txn, index uint64) error {
	for p := range present.Policies() {
		if !p.Access.Enforced() {
			continue
		}
		next := copyOfPolicy(restored, p.Service, index)
		next.Access = p.Access
		if err := restored.SetPolicy(index, p.Service, next); err != nil {
			return err
		}
	}
	return nil
}

// copyOfPolicy returns a copy of a restored policy, or an empty one if the backup has none.
func copyOfPolicy(restored *catalog.Txn, service string, index uint64) *registry.Policy {
	return cmp.Or(restored.Policy(service), &registry.Policy{Service: service, ModifyIndex: index}).Clone()
}

// TokenChoice is what an operator wants a restore to do with tokens.
// The numbers are stored in the log.
type TokenChoice uint64

// The choices.
const (
	// NoTokenChoice is like KeepTokens, but the restore fails if the cluster has no tokens and the
	// snapshot has some.
	NoTokenChoice TokenChoice = iota

	// KeepTokens keeps the tokens of the cluster.
	KeepTokens

	// RestoreTokens takes the tokens of the snapshot. The restore fails if the cluster has tokens.
	RestoreTokens

	numTokenChoices
)

// choose returns the tokens after a restore. A snapshot may have tokens that were revoked since, so
// its tokens are restored only if the operator asks for it.
func (c TokenChoice) choose(present, saved store.Tokens) (store.Tokens, error) {
	onlySnapshotHasTokens := present.Len() == 0 && saved.Len() > 0
	switch {
	case c == NoTokenChoice && onlySnapshotHasTokens:
		const format = "%w: this cluster has no tokens, but the snapshot contains %d; nothing was changed. " +
			"Set the tokens parameter to 'restore' to import them, " +
			"or to 'keep' to leave the cluster without tokens. " +
			"The snapshot may include tokens that were later revoked"
		return present, fmt.Errorf(format, fault.ErrConflict, saved.Len())
	case c == RestoreTokens && present.Len() > 0:
		const format = "%w: cannot restore tokens because this cluster already has %d; nothing was changed. " +
			"Revoke the existing tokens first, or restore the snapshot without its tokens"
		return present, fmt.Errorf(format, fault.ErrConflict, present.Len())
	case c == RestoreTokens:
		return saved, nil
	default:
		return present, nil
	}
}
