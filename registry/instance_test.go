package registry_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/registry"
)

func TestNormalizeSetsDefaults(t *testing.T) {
	seconds := func(n int) registry.Duration { return registry.Duration(n) * registry.Duration(time.Second) }
	sent := registry.Instance{
		Service: "payments", Address: "2001:db8::1", Port: 8080,
		Tags: []string{"v2", "eu", "v2"}, Metadata: map[string]string{},
		Checks: []registry.Check{
			{Type: registry.CheckHTTP, Headers: map[string]string{}},
			{Type: registry.CheckTCP, Interval: seconds(1)},
			{Type: registry.CheckGRPC, Name: "deep", Interval: seconds(60), Timeout: seconds(30), Rise: 2, Fall: 5},
			{Type: registry.CheckHTTP, Name: "post", Path: "/ping", Method: "post"},
		},
	}
	http := registry.Check{
		Type: registry.CheckHTTP, Name: "http", Interval: seconds(10), Timeout: seconds(2), Rise: 1, Fall: 3,
		Path: "/health", Method: "GET",
	}
	post := http
	post.Name, post.Path, post.Method = "post", "/ping", "POST"
	want := registry.Instance{
		Service: "payments", ID: "2001:db8::1:8080", Address: "2001:db8::1", Port: 8080, Weight: 100,
		Tags: []string{"v2", "eu"},
		Checks: []registry.Check{
			http,
			{Type: registry.CheckTCP, Name: "tcp", Interval: seconds(1), Timeout: seconds(1), Rise: 1, Fall: 3},
			{Type: registry.CheckGRPC, Name: "deep", Interval: seconds(60), Timeout: seconds(30), Rise: 2, Fall: 5},
			post,
		},
	}
	got := sent.Normalize()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("normalized (-want +got):\n%s", diff)
	}
	wantInvalid(t, got.Validate(), "")
	if diff := cmp.Diff(got, got.Normalize()); diff != "" {
		t.Errorf("normalized twice (-once +twice):\n%s", diff)
	}

	noAddress := registry.Instance{Service: "payments", Port: 8080}
	noAddress = noAddress.Normalize()
	wantInvalid(t, noAddress.Validate(), "address") // and not "id", which the client did not set
}

func TestNormalizeAddress(t *testing.T) {
	for sent, want := range map[string]string{
		"2001:DB8::7": "2001:db8::7", "2001:db8:0:0:0:0:0:7": "2001:db8::7", "2001:db8::0007": "2001:db8::7",
		"::ffff:10.0.0.7": "10.0.0.7", "::FFFF:0a00:0007": "10.0.0.7", "10.0.0.7": "10.0.0.7", "::ffff:10.0.0.7.": "10.0.0.7",
		"Payments.Example": "payments.example", "payments.example.": "payments.example", "localhost": "localhost",
	} {
		i := registry.Instance{Service: "payments", Address: sent, Port: 80}
		i = i.Normalize()
		if i.Address != want || i.ID != want+":80" {
			t.Errorf("%s: got %s with the id %s, want %s", sent, i.Address, i.ID, want)
		}
	}
}

func TestNormalizeClearsFieldsOfTheRegistry(t *testing.T) {
	sent := checked()
	read := *sent.Clone()
	read.Status, read.Expired, read.LeaseIndex = registry.Unhealthy, true, 7
	read.Reported = registry.Report{Status: registry.Unhealthy, Output: "out of disk"}
	read.Maintenance = registry.Maintenance{Enabled: true, Reason: "deploy"}
	read.CreateIndex, read.ModifyIndex, read.Incarnation = 12, 40, 40
	read.Checks[0].Status, read.Checks[0].Output, read.Checks[0].Preserved = registry.Warning, "200 OK", true
	if diff := cmp.Diff(sent, read.Normalize()); diff != "" {
		t.Errorf("normalized (-want +got):\n%s", diff)
	}
}

func TestNormalizeReturnsADeepCopy(t *testing.T) {
	sent := registry.Instance{
		Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080,
		Tags: []string{"v1"}, Metadata: map[string]string{"k": "v"}, Lease: &registry.Lease{TTL: 1},
		Checks: []registry.Check{{Type: registry.CheckHTTP, Headers: map[string]string{"h": "v"}}},
	}
	normalized := sent.Normalize()
	want := *normalized.Clone()
	sent.Tags[0], sent.Metadata["k"], sent.Lease.TTL = "v2", "w", 2
	sent.Checks[0].Name, sent.Checks[0].Headers["h"] = "other", "w"
	if diff := cmp.Diff(want, normalized); diff != "" {
		t.Errorf("the copy changed with its original (-before +after):\n%s", diff)
	}
}

func TestNormalizeReport(t *testing.T) {
	for sent, want := range map[string]string{
		"200 OK":                          "200 OK",
		strings.Repeat("x", 4_096):        strings.Repeat("x", 4_096),
		strings.Repeat("x", 4_097):        strings.Repeat("x", 4_096),
		strings.Repeat("x", 4_095) + "ü…": strings.Repeat("x", 4_095),
		"a\xff\xfeb":                      "a�b",
		strings.Repeat("\xffx", 2_048):    strings.Repeat("�x", 1_024),
	} {
		r := registry.Report{Status: registry.Unhealthy, Output: sent}.Normalize()
		if r.Status != registry.Unhealthy || r.Output != want || !utf8.ValidString(r.Output) {
			t.Errorf("%.10q… of %d bytes: got %.10q… of %d bytes; want %d bytes of UTF-8",
				sent, len(sent), r.Output, len(r.Output), len(want))
		}
		wantInvalid(t, r.Validate(""), "")
	}
}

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
		`15`: `a string with a unit such as "15s", not 15`, `1.5`: "a string with a unit", `true`: "a string with a unit",
		`{}`: "a string with a unit", `""`: `must look like "15s" or "1m30s", not ""`, `"15"`: `not "15"`,
		`"1d"`: `not "1d"`, `"15 s"`: `not "15 s"`, `"9999999999h"`: `not "9999999999h"`,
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
	for _, seed := range []string{`"15s"`, `"1h0m1s"`, `"-10m"`, `"2562047h47m16.854775807s"`, `15`, `null`, `"`, `".5m"`} {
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
