package catalog

import (
	"crypto/sha256"
	"slices"
	"sync"
	"weak"
)

// Encoding is a version of a service, its changes, or a list of a [State], in a form that many
// readers share. Do not change it.
type Encoding struct {
	Data []byte

	mu   sync.Mutex // held while Data is created
	done bool
}

// Encoded returns the result of encode and keeps it until the service changes. All callers must
// pass an equivalent function. The first callers may call it concurrently. An error is not kept.
func (s *Service) Encoded(encode func() (*Encoding, error)) (*Encoding, error) {
	if e := s.encoded.Load(); e != nil {
		return e, nil
	}
	e, err := encode()
	if err == nil {
		s.encoded.Store(e)
	}
	return e, err
}

// Summary is like [Service.Encoded] for a small value, such as counts. It keeps one value of each
// type, so all callers with the same type must pass the same function. The value should contain no
// strings of instances, because each would keep a whole registration in memory.
func Summary[T any](s *Service, summarize func(*Service) T) T {
	var kept []any
	if all := s.summaries.Load(); all != nil {
		kept = *all
	}
	for _, value := range kept {
		if summary, ok := value.(T); ok {
			return summary
		}
	}
	summary := summarize(s)
	s.summaries.Store(new(append(slices.Clip(kept), summary))) // A value that is lost in a race is computed again.
	return summary
}

// maxEncodings limits how many encodings are remembered for one version of a service or of the
// state.
const maxEncodings = 64

// EncodingKey identifies an encoding of a service or a state. Equal keys must stand for equal
// bytes.
type EncodingKey struct {
	Kind  string
	From  uint64            // the index at which a delta begins
	Query [sha256.Size]byte // the hash of a canonical form

	// Keep keeps the encoding until the service changes.
	// Set it only for a few keys that clients can't choose.
	Keep bool
}

type encodings struct {
	mu      sync.Mutex
	entries []encodingEntry
}

type encodingEntry struct {
	key      EncodingKey
	encoding weak.Pointer[Encoding]
	kept     *Encoding // nil unless key.Keep is set
}

// EncodedAs is like [Service.Encoded] for any number of encodings. Concurrent calls with the same
// key wait for one result. Clients choose most keys, so the service keeps such an encoding only
// while a reader has it, and then until the next garbage collection.
func (s *Service) EncodedAs(key EncodingKey, encode func() ([]byte, error)) (*Encoding, error) {
	return s.encodings.get(key, encode)
}

// EncodedAs is like [Service.EncodedAs] for an encoding that depends on the whole state. No other
// version of the state shares it, even one with the same index.
func (s *State) EncodedAs(key EncodingKey, encode func() ([]byte, error)) (*Encoding, error) {
	return s.encodings.get(key, encode)
}

func (es *encodings) get(key EncodingKey, encode func() ([]byte, error)) (_ *Encoding, err error) {
	e := es.find(key)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.done {
		e.Data, err = encode()
		if err != nil {
			return nil, err
		}
		e.done = true
	}
	return e, nil
}

// find returns the encoding with a key, or a new one.
func (es *encodings) find(key EncodingKey) *Encoding {
	es.mu.Lock()
	defer es.mu.Unlock()
	for _, entry := range es.entries {
		if entry.key == key {
			if e := entry.encoding.Value(); e != nil {
				return e
			}
		}
	}

	// The oldest entry makes room, so that a client with many queries can't keep other clients from
	// sharing encodings.
	if len(es.entries) == maxEncodings {
		oldest := slices.IndexFunc(es.entries, func(entry encodingEntry) bool { return !entry.key.Keep })
		es.entries = slices.Delete(es.entries, oldest, oldest+1)
	}
	es.entries = slices.DeleteFunc(es.entries, func(entry encodingEntry) bool {
		return entry.encoding.Value() == nil
	})

	e := new(Encoding)
	entry := encodingEntry{key: key, encoding: weak.Make(e)}
	if key.Keep {
		entry.kept = e
	}
	es.entries = append(es.entries, entry)
	return e
}
