package main

import (
	"math"
	"os"
	"runtime/debug"
	"testing"
)

func TestServerLimitsItsMemory(t *testing.T) {
	before := debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetMemoryLimit(before)
	for _, line := range []string{serverLine(t), "dev --nodes 1 --http-port 0"} {
		for _, variable := range []string{"", "1GiB"} {
			t.Setenv("GOMEMLIMIT", variable)
			debug.SetMemoryLimit(math.MaxInt64)
			startNode, configs := startStubs(newStubServer())
			command := startCLI(t, program{environ: os.Environ, startNode: startNode}, line)
			<-configs
			// The runtime reads the variable when the process starts, so its value has no effect here.
			if limit := debug.SetMemoryLimit(-1); (limit == math.MaxInt64) != (variable != "") {
				t.Errorf("%s with GOMEMLIMIT=%q: the limit is %d, want a limit only without the variable", line,
					variable, limit)
			}
			command.stop(exitOK)
		}
	}
}
