package architecture

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"
)

// The scripts behind `make test` filter the output of the go command, and run it in a pipeline. Both
// can lose an exit status, and the gate would then pass whatever the tests say.
func TestMakeTestReportsFailures(t *testing.T) {
	const (
		testHeader  = `package p; import "testing"; func TestP(t *testing.T) `
		passingTest = testHeader + `{}`
		failingTest = testHeader + `{ t.Fatal("planted") }`
	)
	for _, test := range []struct {
		name, file, source string
		wantSuccess        bool
		wantOutput         string
	}{
		{"success", "server/p_test.go", passingTest, true, " s  example/server"},
		{"compile error", "cmd/muster/main.go", "package main; func main() { planted() }", false, "build] Error"},
		{"root module fails", "server/p_test.go", failingTest, false, "planted"},
		{"failover test fails", "test/failover/p_test.go", failingTest, false, "planted"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			files := fstest.MapFS{
				"go.mod":                  {Data: []byte("module example\ngo 1.27\n")},
				"cmd/muster/main.go":      {Data: []byte("package main; func main() {}")},
				"server/p_test.go":        {Data: []byte(passingTest)},
				"test/go.mod":             {Data: []byte("module example/test\ngo 1.27\n")},
				"test/failover/p_test.go": {Data: []byte(passingTest)},
			}
			files[test.file].Data = []byte(test.source)
			dir := t.TempDir()
			if err := os.CopyFS(dir, files); err != nil {
				t.Fatal(err)
			}

			command := exec.CommandContext(t.Context(), "sh", "-c",
				`cp -R Makefile scripts "$0" && LC_ALL=C make -C "$0" test`, dir)
			command.Dir = root
			output, err := command.CombinedOutput()
			if (err == nil) != test.wantSuccess || !strings.Contains(string(output), test.wantOutput) {
				t.Errorf("got error %v, want success = %t and %q in:\n%s",
					err, test.wantSuccess, test.wantOutput, output)
			}
		})
	}
}
