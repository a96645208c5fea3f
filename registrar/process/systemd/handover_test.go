package systemd

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// scriptVariable makes the test binary act as 'muster run', with this shell script as its application.
const scriptVariable = "SCRIPT_OF_TEST"

func TestMain(m *testing.M) {
	err := Launch()
	script := os.Getenv(scriptVariable)
	if script == "" {
		os.Exit(m.Run())
	}
	application := exec.Command("sh", "-c", script, "name", "an argument")
	application.Env = os.Environ()
	application.Stdout = os.Stdout
	if err == nil {
		err = HandOver(application)
	}
	if err == nil {
		err = application.Run()
	}
	if err != nil {
		fmt.Println(err)
	}
}

func TestApplicationTakesOverWhatSystemdGaveThisProcess(t *testing.T) {
	const script = `echo "$0 $1 sockets:$((LISTEN_PID == $$)) watchdog:$((WATCHDOG_PID == $$)) $LISTEN_PIDFDID"
		[ "$LISTEN_PID" != $$ ] || echo "$LISTEN_FDNAMES" >&4`
	for variables, want := range map[string]string{
		"LISTEN_PID=$$ LISTEN_FDS=2 LISTEN_FDNAMES=a:b LISTEN_PIDFDID=9": "name an argument sockets:1 watchdog:0 a:b",
		"WATCHDOG_PID=$$ LISTEN_PID=1 LISTEN_FDS=2":                      "name an argument sockets:0 watchdog:1",
		"WATCHDOG_PID=1":             "name an argument sockets:0 watchdog:0",
		"LISTEN_PID=$$ LISTEN_FDS=3": "LISTEN_FDS is 3, but file descriptor 5 was not passed to this process",
	} {
		unit := exec.CommandContext(t.Context(), "sh", "-c", variables+` exec "$0" 3>&1 4>&1 5>&-`, os.Args[0])
		unit.Env = []string{scriptVariable + "=" + script, "PATH=" + os.Getenv("PATH")}
		output, err := unit.Output()
		if got := strings.Join(strings.Fields(string(output)), " "); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", variables, got, err, want)
		}
	}
}
