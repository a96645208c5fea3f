package testutil

import (
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// NewRand returns a random number generator and logs its seed. Set MUSTER_SEED to that seed to repeat the same numbers.
func NewRand(t testing.TB) *rand.Rand {
	t.Helper()
	seed := EnvNumber(t, "MUSTER_SEED", rand.Uint64()) // not the time, which is always the same in testing/synctest
	t.Logf("MUSTER_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// ForkRand returns a generator for another goroutine. Its numbers follow from the seed of the parent.
func ForkRand(parent *rand.Rand) *rand.Rand {
	return rand.New(rand.NewPCG(parent.Uint64(), 0))
}

// EnvNumber returns the number in an environment variable, or the default if the variable is not set. It fails the test
// if the value is not a number.
func EnvNumber(t testing.TB, name string, defaultValue uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return defaultValue
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s must be a number, not %q", name, text)
	}
	return n
}

// ShortOr returns short if the tests run with -short, as in `make test`, and full otherwise. It sets the size of a long
// test, such as its number of rounds. Property tests do not need it: with -short, rapid runs a fifth of its cases, and
// half of the steps of a state machine.
func ShortOr[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

// ShortCases returns only the named cases of a table if the tests run with -short, and all cases otherwise. It fails
// the test if the table lacks one of the names.
func ShortCases[T any](t testing.TB, cases map[string]T, names ...string) map[string]T {
	t.Helper()
	short := map[string]T{}
	for _, name := range names {
		c, ok := cases[name]
		if !ok {
			t.Fatalf("the table has no case %q", name)
		}
		short[name] = c
	}
	return ShortOr(short, cases)
}

// SkipSlowWithRace skips a test if the race detector is enabled, which makes code about ten times slower. It is for
// tests that need much CPU time because of their size, and whose concurrent code also runs in smaller tests. They
// still run without the race detector.
func SkipSlowWithRace(t testing.TB) {
	t.Helper()
	if RaceDetector {
		t.Skip("too slow with the race detector")
	}
}

// Eventually calls check until it returns nil. It fails the test with the last error if that takes longer than the
// timeout. Choose a long timeout, because the machine may be busy.
func Eventually(t testing.TB, timeout time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("still failing after %v: %v", timeout, err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// LogBuffer keeps what a logger writes. It is safe for concurrent use.
type LogBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *LogBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
