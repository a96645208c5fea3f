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
	backup, err := readStaged(&t.state, t.entry, s.data)
	if err != nil {
		return err
	}
	tokens, err := s.tokens.choose(t.state.Tokens(), backup.Tokens())
	if err != nil {
		return err
	}
	before := t.state.Registry
	t.state, t.registry, t.replaced = t.state.Restored(backup), backup.Registry.Txn(), true
	store.Set(&t.state, tokens)
	store.Set(&t.state, t.state.Restore().Finish(store.RestoreResult{ID: s.id, Index: t.entry.index, Recent: true}))
	store.Set(&t.state, t.machine.history.RecordRestore(t.state.History(), t.origin(s.by), before, backup.Registry))
	return nil
}

// readStaged returns the state in the staged snapshot. All indexes in its registry are those of the entry.
//
// It validates the records like [Inspect], because another node can stage any bytes. So other rules for a stored record
// need a new command version.
func readStaged(state *store.State, e *logEntry, checksum []byte) (store.State, error) {
	sum := sha256.New()
	var readers []io.Reader
	for _, chunk := range state.Restore().Chunks() {
		sum.Write(chunk) // never returns an error
		readers = append(readers, bytes.NewReader(chunk))
	}
	if !bytes.Equal(sum.Sum(nil), checksum) {
		return store.State{}, fmt.Errorf(
			"%w: the staged snapshot has another checksum than the one that was sent; nothing was changed, try again", fault.ErrConflict)
	}
	txn := catalog.NewState().Txn()
	txn.FinishRestore(e.index)
	txn.SetTime(e.time())
	loader := state.Loader()
	loader.Registry.Visit = func(i *registry.Instance) {
		i.CreateIndex, i.ModifyIndex, i.Incarnation = e.index, e.index, e.index
		i.RegistrationID, i.Superseded = "", nil // The process in the snapshot must not supersede the one that runs now.
		if i.Lease != nil {
			i.LeaseIndex = e.index
		}
		for n := range i.Checks {
			c := &i.Checks[n]
			c.Preserved = false // The health checks decide it again.
			if c.LeaseIndex != 0 {
				c.LeaseIndex = e.index
			}
		}
		txn.Restore(i)
	}
	backup, _, err := readSnapshot(io.MultiReader(readers...), loader)
	if err != nil {
		return backup, fmt.Errorf("%w: can't read the staged snapshot: %w; nothing was changed", fault.ErrConflict, err)
	}
	// A maintenance that is retained for a registered instance would be stored twice after the deregistration.
	registered := func(m *catalog.RetainedMaintenance) bool { return txn.Instance(m.Service, m.ID) != nil }
	txn.RestoreRetained(slices.DeleteFunc(slices.Clone(backup.Registry.Retained()), registered))
	for p := range backup.Registry.Policies() {
		p.ModifyIndex = e.index
		if err := txn.SetPolicy(e.index, p.Service, p); err != nil {
			return backup, err
		}
	}
	for m := range backup.Registry.HostMaintenances() {
		restored := *m
		restored.CreateIndex = e.index
		restored.ModifyIndex = e.index
		if err := txn.RestoreHostMaintenance(restored); err != nil {
			return backup, err
		}
	}
	err = keepEnforcedRules(state.Registry, txn, e.index)
	backup.Registry = txn.Commit()
	return backup, err
}

// keepEnforcedRules copies the access rules that are enforced into a restored state. Like a revoked token, a refused
// caller must not return with an old snapshot.
func keepEnforcedRules(present *catalog.State, restored *catalog.Txn, index uint64) error {
	for p := range present.Policies() {
		if !p.Access.Enforced() {
			continue
		}
		next := cmp.Or(restored.Policy(p.Service), &registry.Policy{Service: p.Service, ModifyIndex: index}).Clone()
		next.Access = p.Access
		if err := restored.SetPolicy(index, p.Service, next); err != nil {
			return err
		}
	}
	return nil
}
