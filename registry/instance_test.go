package registry_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/testutil/sample"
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
	sample.WantInvalid(t, got.Validate(), "")
	if diff := cmp.Diff(got, got.Normalize()); diff != "" {
		t.Errorf("normalized twice (-once +twice):\n%s", diff)
	}

	noAddress := registry.Instance{Service: "payments", Port: 8080}
	noAddress = noAddress.Normalize()
	sample.WantInvalid(t, noAddress.Validate(), "address") // and not "id", which the client did not set
}

func TestNormalizeAddress(t *testing.T) {
	for sent, want := range map[string]string{
		"2001:DB8::7": "2001:db8::7", "2001:db8:0:0:0:0:0:7": "2001:db8::7", "2001:db8::0007": "2001:db8::7",
		"::ffff:10.0.0.7": "10.0.0.7", "::FFFF:0a00:0007": "10.0.0.7", "10.0.0.7": "10.0.0.7",
		"::ffff:10.0.0.7.": "10.0.0.7",
		"Payments.Example": "payments.example", "payments.example.": "payments.example", "localhost": "localhost",
	} {
		i := registry.Instance{Service: "payments", Address: sent, Port: 80}
		i = i.Normalize()
		if i.Address != want || i.ID != want+":80" {
			t.Errorf("%s: got %s with the id %s, want %s", sent, i.Address, i.ID, want)
		}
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
