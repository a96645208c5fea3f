package api

import (
	"testing"

	"github.com/oklog/ulid/v2"
)

func TestIDShowsFromWhichClusterOneWasRecovered(t *testing.T) {
	first := ulid.MustNewDefault(ulid.Time(ulid.Now() + 1_000_000)).String() // by a clock that was ahead
	second := RecoveredClusterID(first)
	third := RecoveredClusterID(second)
	other := ulid.MustNewDefault(ulid.Time(ulid.Now() + 2_000_000)).String()
	for _, c := range []struct {
		id, former string
		want       bool
	}{
		{second, first, true}, {third, first, true}, {first, second, false}, {first, first, false},
		{other, first, false},
		{second, "", false}, {"C2", "C1", false},
	} {
		if got := IsRecoveredFrom(c.id, c.former); got != c.want {
			t.Errorf("%q was recovered from %q: %v, want %v", c.id, c.former, got, c.want)
		}
	}
	if RecoveredClusterID(first) == second {
		t.Error("two recoveries of one cluster have the same id")
	}
}
