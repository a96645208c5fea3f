package escape_test

import (
	"os/exec"
	"testing"

	"github.com/musterhq/muster/internal/escape"
)

func TestShellReadsAWordAsItIs(t *testing.T) {
	for _, text := range []string{
		"", "2.4 (build 7)", "$(echo x)", "`echo x`", "it's", `"\`, "a;b", "~", "*", "#1", "{a,b}", "[::1]:80", "é  é",
	} {
		script := "printf '<%s>' " + escape.Word(text) + " " + escape.Command("%s end", text)
		got, err := exec.CommandContext(t.Context(), "sh", "-c", script).Output()
		if want := "<" + text + "><" + text + "><end>"; err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestCommand(t *testing.T) {
	for _, test := range []struct{ got, want string }{
		{escape.Command("muster why %s %s", "team/shop", "10.0.0.1:80"), "muster why team/shop 10.0.0.1:80"},
		{escape.Command("muster rollout retry %s %s", "shop", "%s 2"), `muster rollout retry shop %s\ 2`},
		{escape.Command("muster rollout retry %s %s", "shop", "-rc"), "muster rollout retry -- shop -rc"},
		{escape.Command("muster enforce %s on --force", "shop"), "muster enforce shop on --force"},
		{escape.Command("muster enforce %s on --force", "-h"), "muster enforce --force -- -h on"},
		{escape.Command("muster cluster --addr %s", "-a"), "muster cluster --addr -a"},
		{escape.Command("muster why %s", "a\n\x1b"), `muster why a\\n\\u001b`},
	} {
		if test.got != test.want {
			t.Errorf("got %s, want %s", test.got, test.want)
		}
	}
}
