package testcluster

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/musterhq/muster/test/patch"
)

// clockVariable is the environment variable with the name of the file that [Process.SetClock] writes.
const clockVariable = "MUSTER_TEST_CLOCK"

// Clock describes the wall clock of a process relative to that of the machine.
type Clock struct {
	Offset time.Duration
	Drift  float64 // how much faster the clock runs: 0.05 gains three seconds a minute
}

// ClockOverlay returns an overlay for [Process.SetOverlay] that allows [Process.SetClock]. It changes the standard
// library, because Go binaries read the clock without libc, and namespaces have no wall clock. The build takes a minute
// or two. The monotonic clock is not affected, as when the clock of a machine is set.
func ClockOverlay(t testing.TB, root string) string {
	t.Helper()
	return patch.WriteOverlay(t, root, []patch.SourceChange{
		{
			//nolint:staticcheck // the tests run where they were built
			File: filepath.Join(runtime.GOROOT(), "src/time/time.go"),
			Old:  "\tsec, nsec, mono := runtimeNow()\n",
			New: "\tsec, nsec, mono := runtimeNow()\n" +
				"\twall := sec*1e9 + int64(nsec) + TestOffset.Load()\n\tsec, nsec = wall/1e9, int32(wall%1e9)\n",
		},
		{
			//nolint:staticcheck // the tests run where they were built
			File: filepath.Join(runtime.GOROOT(), "src/time/test_offset.go"),
			New: `package time

import "sync/atomic"

// TestOffset is added to the wall clock, in nanoseconds.
var TestOffset atomic.Int64
`,
		},
		{File: "cmd/muster/own_clock.go", New: ownClock},
	})
}

// SetClock sets the wall clock of a process that uses [ClockOverlay], immediately or at its next start.
func (p *Process) SetClock(c Clock) {
	p.t.Helper()
	p.clock = p.DataDir + ".clock"
	text := fmt.Sprintf("%d %g %d", c.Offset, c.Drift, time.Now().UnixNano())
	if err := os.WriteFile(p.clock+".new", []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
	if err := os.Rename(p.clock+".new", p.clock); err != nil {
		p.t.Fatal(err)
	}
}

// ownClock is added to the binary. It reads the file before main starts and every 5 ms after that.
const ownClock = `package main

import (
	"fmt"
	"os"
	"time"
)

func init() {
	followClock()
	go func() {
		for range time.Tick(5 * time.Millisecond) {
			followClock()
		}
	}()
}

func followClock() {
	text, err := os.ReadFile(os.Getenv("` + clockVariable + `"))
	if err != nil {
		panic(err)
	}
	var offset, since int64
	var drift float64
	if _, err := fmt.Sscan(string(text), &offset, &drift, &since); err != nil {
		panic(err)
	}
	machine := time.Now().UnixNano() - time.TestOffset.Load()
	time.TestOffset.Store(offset + int64(drift*float64(machine-since)))
}
`
