// Package history records how and why instances have changed. A [Transition] is one change, and [Explain] finds its cause.
// [History] is the table of transitions in the replicated state. An [Index] keeps it within its limits and answers queries.
//
// This package is part of the Muster server. It is not a stable API.
package history

import (
	"crypto/sha256"
	"iter"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store/table"
)

// History holds the transitions of instances, in their order. Each has a number that is never used again. Transitions stay
// after their instance is deregistered.
//
// A value is immutable, like a [table.Ring].
type History struct {
	table.Ring[Transition]
	hash codec.Hash
}

// Hash returns the part of the state's hash. It is zero if there are no transitions.
func (h History) Hash() codec.Hash { return h.hash }

// Add adds a transition and sets its cause. Consecutive transitions with the same cause share its memory, because many
// leases can expire at once.
func (h History) Add(t *Transition, cause Cause) History {
	if last := h.Newest(); last != nil && last.Cause.Equal(&cause) {
		t.Cause = last.Cause
	} else {
		t.Cause = new(cause) // A pointer to the parameter would always allocate memory.
	}
	h.hash.AddAll(transitionHash(h.Next(), t))
	h.Ring = h.Ring.Add(t)
	return h
}

// Remove removes the transition with the given number, which must exist and must not be the newest.
func (h History) Remove(number uint64) History {
	h.hash.RemoveAll(transitionHash(number, h.At(number)))
	h.Ring = h.Ring.Remove(number)
	return h
}

// Segments implements [table.Content].
func (h History) Segments() iter.Seq[table.Segment] { return h.Pages(appendTransition) }

// Load checks a record of [History.Segments], and returns the history with it.
func (h History) Load(key, value []byte) (_ History, err error) {
	if h.Ring, err = h.SkipTo(key, MaxTransitions+MaxUpdates); err != nil {
		return h, err
	}
	t, err := decodeTransition(value)
	if err != nil {
		return h, err
	}
	return h.Add(t, *t.Cause), nil
}

func transitionHash(number uint64, t *Transition) codec.Hash {
	b := append(make([]byte, 0, 512), "#transition\x00"...)
	return sha256.Sum256(appendTransition(table.AppendNumber(b, number), t))
}
