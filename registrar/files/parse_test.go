package files

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/registrar"
)

const valid = `owner: db
instances:
  - &first
    service: postgres
    address: 127.0.0.1
    port: 5432
    tags: [1.10, no]
    metadata: {version: 17.10, since: 2026-01-01}
    checks:
      - type: tcp
        interval: 5s
  - {<<: *first, port: 5433}
policies:
  payments:
    timeout: 2s
    split: {2.10: 5}
---
`

func TestTextStaysAsItIsWritten(t *testing.T) {
	var s Set
	if err := s.Add("f", []byte(valid)); err != nil {
		t.Fatal(err)
	}
	i := s.owners["file:db"][1].Instance
	const want = "5433 [1.10 no] map[muster.owner:file:db since:2026-01-01 version:17.10] 2.10=5%"
	if got := fmt.Sprint(i.Port, i.Tags, i.Metadata, s.policies[0].Split); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestErrorsNameTheLine(t *testing.T) {
	for _, test := range [][3]string{
		{valid, "# nothing", "f is empty"},
		{valid, "[]", "line 1: expected a map"},
		{valid, "owner: db\ninstances:\n", "line 2: instances must be a list"},
		{valid, "owner: db", `an "instances" or "policies" field is required`},
		{"port: 5432", "port: 0443", "line 6: port"},
		{"owner: db", "owner:", "line 1: owner"},
		{"instances:", "instance:", "line 2: instance: unknown field"},
		{"port: 5432", "port: 70000", "line 6: port"},
		{"port: 5432", "port: http", "line 6: port"},
		{"tags: [1.10, no]", "port: 1", `line 7: mapping key "port" already defined`},
		{"tags: [1.10, no]", "weight: 0", "line 7: weight"},
		{"tags: [1.10, no]", "lease: {ttl: 5s}", "line 7: lease"},
		{"tags: [1.10, no]", "maintenance: {enabled: true}", "line 7: maintenance"},
		{"version:", "muster.owner:", "line 8: metadata.muster.owner"},
		{"interval:", "every:", "line 11: checks[0].every"},
		{"5s", "1ms", "line 11: checks[0].interval"},
		{"5433", "5432", "line 12: instance 127.0.0.1:5432 of service postgres is already defined in f, line 3"},
		{"2s", "2", "line 15: timeout"},
		{"2.10: 5", "2.10: 500", "line 16: split"},
		{"---", "  Payments: {}", "line 17: policy for service payments is already"},
		{"---", "---\nowner: b\nother: 1", "line 19: other"},
	} {
		err := new(Set).Add("f", []byte(strings.Replace(valid, test[0], test[1], 1)))
		if !strings.Contains(fmt.Sprint(err), test[2]) {
			t.Errorf("with %q: got %v, want %s", test[1], err, test[2])
		}
	}
}

func FuzzAdd(f *testing.F) {
	f.Add([]byte(valid))
	f.Add([]byte("owner: a\ninstances: &a [{tags: *a}]"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var s Set
		if s.Add("f", text) != nil {
			return
		}
		for owner, entries := range s.owners {
			for _, e := range entries {
				if i := e.Instance; i.Validate() != nil || i.Lease != nil || i.Metadata[registrar.OwnerKey] != owner {
					t.Errorf("accepted %+v", i)
				}
			}
		}
	})
}
