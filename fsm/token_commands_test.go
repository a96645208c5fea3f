package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
)

func numberedToken(n int) *auth.Token {
	permissions := auth.Permissions{
		Read: auth.Patterns{"a", "b*"}, Write: auth.Patterns{"c"}, Checks: n%2 == 0, Metrics: n%3 == 0,
		Operator: n%5 == 0,
	}
	return &auth.Token{
		Name: "t", Hash: auth.Secret(fmt.Sprint(n)).Hash(), Permissions: permissions, CreatedAt: int64(n),
	}
}

func TestTokensSurviveSnapshotsAndCheckpoints(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		log, want := &fakeLog{machine: newMachine()}, map[string]*auth.Token{}
		for _, n := range rapid.SliceOfN(rapid.IntRange(-8, 8), 1, 30).Draw(t, "created or revoked") {
			token := numberedToken(max(n, -n))
			token.ExpiresAt = token.CreatedAt * 2
			command := CreateToken(token)
			if want[token.ID()] = token; n < 0 {
				command = RevokeToken(token.ID())
				delete(want, token.ID())
			}
			if _, err := log.propose(t.Context(), command); err != nil {
				t.Fatal(err)
			}
		}
		m, follower := log.machine, newMachine()
		if err := follower.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, m)))); err != nil {
			t.Fatal(err)
		}
		for _, state := range []store.State{m.State(), follower.State(), throughFile(t, m.State())} {
			got := map[string]*auth.Token{}
			for token := range state.Tokens().All() {
				got[token.ID()] = state.Tokens().Get(token.ID())
			}
			if diff := cmp.Diff(want, got); diff != "" || state.Hash() != m.State().Hash() {
				t.Fatalf("the hash differs, or the tokens (-want +got):\n%s", diff)
			}
		}
	})
}

func TestFullTableMakesRoomOnlyByExpiredTokens(t *testing.T) {
	expired := numberedToken(0)
	expired.ExpiresAt = 1
	state := store.NewState()
	byID, tokens := map[string]*auth.Token{expired.ID(): expired}, state.Tokens()
	for n := 1; n < store.MaxTokens; n++ {
		byID[numberedToken(n).ID()] = numberedToken(n)
	}
	for _, id := range slices.Sorted(maps.Keys(byID)) { // Load is much faster than Add.
		tokens, _ = tokens.Load([]byte(id), store.EncodeToken(byID[id]))
	}
	store.Set(&state, tokens)
	log := &fakeLog{machine: NewMachine(state, func() string { return "c" })}
	if _, err := log.propose(t.Context(), CreateToken(numberedToken(-1))); err != nil ||
		log.machine.Tokens().Get(expired.ID()) != nil {
		t.Errorf("got %v, want that the new token replaces the expired one", err)
	}
	_, err := log.propose(t.Context(), CreateToken(numberedToken(-2)))
	if n := log.machine.Tokens().Len(); !errors.Is(err, fault.ErrConflict) || n != store.MaxTokens {
		t.Errorf("got %v and %d tokens, want ErrConflict and the limit", err, n)
	}
}

func TestInvalidTokenIsNotStored(t *testing.T) {
	log := &fakeLog{machine: newMachine()}
	if _, err := log.propose(t.Context(), CreateToken(&auth.Token{Name: "no permissions"})); !errors.Is(err,
		registry.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
}
