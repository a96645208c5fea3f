package registry_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

func TestDurationInJSON(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0:                          `"0s"`,
		15 * time.Second:           `"15s"`,
		10 * time.Minute:           `"10m"`,
		24 * time.Hour:             `"24h"`,
		time.Hour + time.Second:    `"1h0m1s"`,
		time.Hour + 20*time.Minute: `"1h20m"`,
		100 * time.Second:          `"1m40s"`,
		1500 * time.Microsecond:    `"1.5ms"`,
		-10 * time.Minute:          `"-10m"`,
		1<<63 - 1:                  `"2562047h47m16.854775807s"`,
		-1 << 63:                   `"-2562047h47m16.854775808s"`,
	} {
		b, err := json.Marshal(registry.Duration(d))
		if err != nil || string(b) != want {
			t.Errorf("%v is written as %s, %v; want %s", d, b, err, want)
		}
		var back registry.Duration
		if err := json.Unmarshal(b, &back); err != nil || time.Duration(back) != d {
			t.Errorf("%s is read as %v, %v; want %v", b, back, err, d)
		}
	}
	for text, message := range map[string]string{
		`15`: `invalid duration 15: must be a string with a unit, such as "15s"`, `1.5`: "a string with a unit",
		`true`: "a string with a unit",
		`{}`:   "a string with a unit", `""`: `invalid duration "": must be a number with a unit`,
		`"15"`: `duration "15"`, `"1d"`: `duration "1d"`, `"15 s"`: `duration "15 s"`,
		`"9999999999h"`: `duration "9999999999h"`,
	} {
		d := registry.Duration(time.Second)
		err := json.Unmarshal([]byte(text), &d)
		if err == nil || !strings.Contains(err.Error(), message) || d != registry.Duration(time.Second) {
			t.Errorf("%s: got %v, %v, want an error with %s", text, d, err, message)
		}
	}
	lease := registry.Lease{TTL: 1}
	if err := json.Unmarshal([]byte(`{"ttl": null}`), &lease); err != nil || lease.TTL != 1 {
		t.Errorf("null: got %v, %v; want the TTL unchanged", lease, err)
	}
}

func FuzzDuration(f *testing.F) {
	for _, seed := range []string{
		`"15s"`, `"1h0m1s"`, `"-10m"`, `"2562047h47m16.854775807s"`, `15`, `null`, `"`, `".5m"`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var d, back registry.Duration
		if json.Unmarshal(b, &d) != nil {
			return
		}
		written, err := json.Marshal(d)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(written, &back); err != nil || back != d {
			t.Errorf("%s is %d, written as %s, read as %d, %v; want the same duration", b, d, written, back, err)
		}
	})
}

func TestTimeInJSON(t *testing.T) {
	var at registry.Time
	if err := json.Unmarshal([]byte(`"2026-12-21T03:50:00.412345+01:00"`), &at); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(at); err != nil || string(got) != `"2026-12-21T02:50:00.412Z"` {
		t.Errorf("got %s, %v; want 2026-12-21T02:50:00.412Z", got, err)
	}
	for _, bad := range []string{`5`, `"yesterday"`} {
		if err := json.Unmarshal([]byte(bad), &at); err == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}
