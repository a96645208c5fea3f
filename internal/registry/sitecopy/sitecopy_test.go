package sitecopy

import (
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

func TestSite(t *testing.T) {
	for id, want := range map[string]string{
		"cluster:west:10.2.0.7:8000-5f0c1a2b": "west",
		"cluster:eu.1:a-5f0c1a2b":             "eu.1",
		"cluster:1:6379":                      "",
		"web:app1-5f0c1a2b":                   "",
	} {
		if got := Site(id); got != want {
			t.Errorf("%s: got %q, want %q", id, got, want)
		}
	}
}

// A year with five digits would make the list of all services unreadable for clients.
func TestSinceIgnoresImpossibleTimes(t *testing.T) {
	const registered = "2027-01-02T12:00:00Z"
	for stated, want := range map[string]string{
		"2027-01-02T11:00:00Z":      "2027-01-02T11:00:00Z",
		"":                          registered,
		"9999-12-31T23:59:59-23:00": registered,
		"0000-01-01T00:00:00+23:00": registered,
	} {
		i := registry.Instance{
			Metadata:    map[string]string{SinceKey: stated},
			StatusSince: registry.TimeOf(time.Date(2027, 1, 2, 12, 0, 0, 0, time.UTC)),
		}
		if got := Since(&i).Format(time.RFC3339); got != want {
			t.Errorf("%q: got %s, want %s", stated, got, want)
		}
	}
}
