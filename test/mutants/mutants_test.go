package mutants

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/patch"
)

const (
	root = "../.." // of the repository

	testTimeout = 3 * time.Minute // A mutant must be found in this time.
)

// Each change must match the source and compile, and the tests must exist. So a rename or a move that breaks a mutant
// fails here, and not only in the long run.
func TestMutantsMatchSource(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			overlay := patch.WriteOverlay(t, root, m.changes)
			for _, change := range m.changes {
				args := []string{"build"}
				if strings.HasSuffix(change.File, "_test.go") {
					args = []string{"test", "-c", "-vet=off", "-o", os.DevNull}
				}
				build := exec.CommandContext(t.Context(), "go", args...)
				build.Dir, build.Env = filepath.Join(root, filepath.Dir(change.File)),
					append(os.Environ(), overlayVariable(overlay))
				if output, err := build.CombinedOutput(); err != nil {
					t.Fatalf("the mutant %q does not compile: %v\n%s", m.bug, err, output)
				}
			}
			for _, test := range m.tests {
				if !test.exists(t) {
					t.Errorf("there is no %s in %s", test.name, test.dir)
				}
			}
		})
	}
}

func (p productTest) exists(t *testing.T) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root, p.dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(name string) bool {
		source, err := os.ReadFile(name)
		return err == nil && strings.Contains(string(source), "func "+p.name+"(")
	})
}

// Each test must fail with its mutant. The long run first checks that it passes without the mutant.
func TestMutantsAreFound(t *testing.T) {
	all := testutil.EnvNumber(t, "MUSTER_MUTANTS", 0) > 0
	for _, m := range mutants {
		if !all && !m.quick {
			continue
		}
		t.Run(m.name, func(t *testing.T) {
			overlay := patch.WriteOverlay(t, root, m.changes)
			for _, test := range m.tests {
				// A search that finds nothing takes long; scripts/long.sh simulate does that.
				if all && test.search == 0 {
					r := test.run(t.Context(), "", testTimeout)
					if r.outcome == skipped {
						testutil.SkipUnavailable(t, "this machine can't run %s in %s:\n%s", test.name,
							test.dir, r.output)
					}
					if r.outcome != passed {
						t.Fatalf("%s in %s %s without the mutant:\n%s", test.name, test.dir, r.outcome, r.output)
					}
				}
				r := test.run(t.Context(), overlay, testTimeout+test.search)
				if r.outcome != failed || !strings.Contains(r.output, test.want) {
					t.Fatalf("%s in %s %s with the mutant: %s, want that it fails with %q\n%s",
						test.name, test.dir, r.outcome, m.bug, test.want, r.output)
				}
				t.Logf("found by %s in %s after %s", test.name, test.dir, r.duration)
			}
		})
	}
}

// TestStaleReads counts the stale reads of paused leaders if linearizable reads are not confirmed correctly.
func TestStaleReads(t *testing.T) {
	trials := testutil.EnvNumber(t, "MUSTER_STALE_READS", 0)
	if trials == 0 {
		t.Skip("NOT RUN: run scripts/long.sh stale-reads")
	}
	for _, m := range []mutant{leaderByState, verifyLeader} {
		t.Run(m.name, func(t *testing.T) {
			test := pausedLeaderTest
			test.env = []string{fmt.Sprintf("MUSTER_FAULTS=%d", trials)}
			r := test.run(t.Context(), patch.WriteOverlay(t, root, m.changes), 3*time.Hour)
			t.Log(r.output)
			// With VerifyLeader, stale reads are so rare that some hundred trials may find none.
			if r.outcome == broken || (r.outcome == passed && m.name == leaderByState.name) {
				t.Errorf("%s: the test %s, want that it finds stale reads", m.bug, r.outcome)
			}
		})
	}
}

type outcome string

const (
	passed  outcome = "passed"
	failed  outcome = "failed"
	skipped outcome = "was skipped"
	broken  outcome = "was not built, did not end, or left the package in a bad state"
)

type result struct {
	outcome  outcome
	duration string // without the build
	output   string
}

var testEnd = regexp.MustCompile(`(?m)^--- (PASS|FAIL|SKIP): (\w+) \((.*)\)$`)

// run runs the test in a process of its own. The overlay can be empty.
// It also applies to binaries that the test builds.
func (p productTest) run(ctx context.Context, overlay string, timeout time.Duration) result {
	ctx, cancel := context.WithTimeout(ctx, timeout+time.Minute) // for the build
	defer cancel()
	args := []string{"test", "-count=1", "-v", "-vet=off", "-timeout", timeout.String(), "-run", "^" + p.name + "$"}
	if testutil.RaceDetector {
		args = append(args, "-race") // It shares the build cache with this test.
	}
	if p.rapid {
		args = append(args, "-rapid.nofailfile")
	}
	command := exec.CommandContext(ctx, "go", args...)
	command.Dir = filepath.Join(root, p.dir) // It may be in either module.
	command.Env = slices.Concat(os.Environ(), p.env)
	if overlay != "" {
		command.Env = append(command.Env, overlayVariable(overlay))
	}
	// Kill all child processes of the go command too.
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
	output, err := command.CombinedOutput()
	r := result{outcome: broken, output: string(output)}
	if ctx.Err() != nil {
		return r
	}
	for _, match := range testEnd.FindAllStringSubmatch(r.output, -1) {
		if match[2] == p.name {
			r.outcome = map[string]outcome{"PASS": passed, "FAIL": failed, "SKIP": skipped}[match[1]]
			r.duration = match[3]
		}
	}
	if success := r.outcome == passed || r.outcome == skipped; success != (err == nil) {
		r.outcome = broken
	}
	return r
}

// overlayVariable returns the environment variable that makes all go commands use an overlay.
func overlayVariable(overlay string) string {
	return "GOFLAGS=" + strings.TrimSpace(os.Getenv("GOFLAGS")+" -overlay="+overlay)
}

// Only a failure of the test itself counts: not a build that fails, a timeout, or a test that does not exist.
func TestOutcomes(t *testing.T) {
	for _, test := range []struct {
		name, replacement, test string
		want                    outcome
	}{
		{"unchanged", "crc32.Castagnoli)", "TestChecksumOfKnownText", passed},
		{"wrong checksum", "crc32.IEEE)", "TestChecksumOfKnownText", failed},
		{"syntax error", "crc32.Castagnoli))", "TestChecksumOfKnownText", broken},
		{"endless", "crc32.Castagnoli); select {}", "TestChecksumOfKnownText", broken},
		{"missing test", "crc32.IEEE)", "TestMissing", broken},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			overlay := patch.WriteOverlay(t, root, []patch.SourceChange{
				{File: "store/codec/checksums.go", Old: "crc32.Castagnoli)", New: test.replacement},
			})
			p := productTest{dir: "store/codec", name: test.test}
			if r := p.run(t.Context(), overlay, 2*time.Second); r.outcome != test.want {
				t.Errorf("the test %s, want that it %s:\n%s", r.outcome, test.want, r.output)
			}
		})
	}
}
