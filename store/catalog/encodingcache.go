package catalog

import "sync"

// Encoded returns the result of encode and keeps it until the service changes. All callers must pass the same function.
// The first callers may call it concurrently. Do not change the result.
func (s *Service) Encoded(encode func(*Service) []byte) []byte {
	if b := s.encoded.Load(); b != nil {
		return *b
	}
	b := encode(s)
	s.encoded.Store(&b)
	return b
}

// Summary is like [Service.Encoded] for a small value, such as counts. All callers must pass the same function. The value should
// keep no texts of instances: each is a part of a whole registration.
func Summary[T any](s *Service, summarize func(*Service) T) T {
	summary, ok := s.summary.Load().(T)
	if !ok {
		summary = summarize(s)
		s.summary.Store(summary)
	}
	return summary
}

// The encodings that a version of a service keeps are limited in number and size. But one is always kept: for a service
// with large instances, many watchers may wait for the same snapshot.
const (
	maxEncodings             = 64
	maxEncodedBytes          = 8 << 10
	maxEncodedBytesPerMember = 2 << 10
)

// EncodingKey identifies an encoding of a service. Equal keys must stand for equal bytes.
type EncodingKey struct {
	Kind  string
	From  uint64 // the index at which a delta begins
	Query string // in a canonical form
}

type encodings struct {
	mu    sync.Mutex
	byKey map[EncodingKey]func() []byte
	bytes int
}

// EncodedAs is like [Service.Encoded] for several encodings. Concurrent calls with the same key wait for one result.
func (s *Service) EncodedAs(key EncodingKey, encode func(*Service) []byte) []byte {
	if s.len == 0 { // A tombstone never changes, so it would keep its encodings for a long time.
		return encode(s)
	}
	e := &s.encodings
	e.mu.Lock()
	get, ok := e.byKey[key]
	if !ok {
		keep := len(e.byKey) < maxEncodings
		get = sync.OnceValue(func() []byte {
			b := encode(s)
			if keep {
				e.encoded(key, len(b), maxEncodedBytes+maxEncodedBytesPerMember*s.len)
			}
			return b
		})
		if e.byKey == nil {
			e.byKey = map[EncodingKey]func() []byte{}
		}
		if keep {
			e.byKey[key] = get
		}
	}
	e.mu.Unlock()
	return get()
}

// encoded counts a new encoding, or removes it if it is too large to be kept.
func (e *encodings) encoded(key EncodingKey, size, maxBytes int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.bytes > 0 && e.bytes+size > maxBytes {
		delete(e.byKey, key)
		return
	}
	e.bytes += size
}
