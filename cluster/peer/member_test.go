package peer

import (
	"testing"

	"pgregory.net/rapid"
)

func TestMemberAddressRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		want := Member{
			Name:     rapid.StringMatching(`[A-Za-z0-9._-]{1,20}`).Draw(t, "name"),
			RaftID:   rapid.StringMatching(`[0-9A-Z]{26}`).Draw(t, "id"),
			PeerAddr: rapid.SampledFrom([]string{"127.0.0.1:7301", "[::1]:7301", "n1.example:0"}).Draw(t, "peer"),

			CommandVersion: rapid.IntRange(0, 300).Draw(t, "commands"),
		}
		if got := ParseMember(want.RaftAddress()); got != want {
			t.Fatalf("%s was parsed as %+v, want %+v", want.RaftAddress(), got, want)
		}
	})
}

func TestParseMemberWithoutAName(t *testing.T) {
	t.Parallel()
	if got := ParseMember("127.0.0.1:7301"); got != (Member{PeerAddr: "127.0.0.1:7301"}) {
		t.Errorf("parsed as %+v, want only the address", got)
	}
}
