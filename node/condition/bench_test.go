package condition_test

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// BenchmarkConditions lists 5,000 working services, which are all called.
func BenchmarkConditions(b *testing.B) {
	log := memlog.New("C1")
	defer log.Close()
	member := log.Join("n1", "")
	c := &cluster{TB: b, leader: member}
	for n := range 5000 {
		i := registry.Instance{Service: fmt.Sprint("service-", n), ID: "a", Address: "127.0.0.1", Port: n + 1}
		register := operation.Register{Instance: i.Normalize()}
		c.must(member.Propose(b.Context(), fsm.Write{Operations: []operation.Operation{register}}))
		c.report(calls("web", i.Service, 10, 0))
	}
	view, err := member.Node.Read(b.Context(), node.Caller{}, node.Consistency{})
	c.must(nil, err)
	for name, q := range map[string]condition.Query{
		"brief": {OmitPlain: true, OmitReceivers: true}, "one": {Service: "service-7"}, "full": {},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				c.must(view.Conditions(b.Context(), q))
			}
		})
	}
}
