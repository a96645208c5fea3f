package cluster

import (
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestServerAddressRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		want := Server{
			Name:     rapid.StringMatching(`[A-Za-z0-9._-]{1,20}`).Draw(t, "name"),
			RaftID:   rapid.StringMatching(`[0-9A-Z]{26}`).Draw(t, "id"),
			PeerAddr: rapid.SampledFrom([]string{"127.0.0.1:7301", "[::1]:7301", "n1.example:0"}).Draw(t, "peer"),

			CommandVersion: rapid.IntRange(0, 300).Draw(t, "commands"),
		}
		if validateName(want.Name) != nil {
			t.Fatalf("%q is no valid name", want.Name)
		}
		if got := parseServer(want.String()); got != want {
			t.Fatalf("%s was parsed as %+v, want %+v", want, got, want)
		}
	})
}

func TestParseServerWithoutAName(t *testing.T) {
	t.Parallel()
	if got := parseServer("127.0.0.1:7301"); got != (Server{PeerAddr: "127.0.0.1:7301"}) {
		t.Errorf("parsed as %+v, want only the address", got)
	}
}

func TestInvalidNamesAreRejected(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "a/b", "a@b"} {
		if err := validateName(name); err == nil || !strings.Contains(err.Error(), "name") {
			t.Errorf("%q: %v, want an error about the name", name, err)
		}
	}
}
