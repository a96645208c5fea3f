package node_test

import (
	"context"
	"errors"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

func refuseBodies(c *node.Config) {
	c.CheckRefusal = func(_ context.Context, _ *registry.Instance, c registry.Check) error {
		if c.ExpectBody != "" {
			return errors.New("remove expect_body")
		}
		return nil
	}
}

func expecting(body string) registry.Instance {
	checks := []registry.Check{{Type: registry.CheckHTTP, ExpectBody: body}}
	return registry.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80, Checks: checks}
}

func tryRegister(t *testing.T, m *memlog.Member, i registry.Instance) error {
	ops := []operation.Operation{registration("other"), operation.Register{Instance: i}}
	_, err := m.Node.Write(t.Context(), node.Caller{}, node.WriteRequest{Operations: ops})
	return err
}

func TestCheckThatWouldNeverRunIsRefusedUnlessTheInstanceHasIt(t *testing.T) {
	c := newCluster(t)
	strict := c.Join("n3", "", refuseBodies)
	wantRefused := func(i registry.Instance) {
		t.Helper()
		err := tryRegister(t, strict, i)
		at, ok := errors.AsType[*operation.Error](err)
		if !errors.Is(err, registry.ErrInvalid) || !ok || at.Position != 1 {
			t.Errorf("got %v, want operation 1 to be invalid", err)
		}
	}
	wantRefused(expecting("fine"))
	write(t, strict, 0, operation.Register{Instance: expecting("")})
	wantRefused(expecting("fine"))

	write(t, c.leader, 0, operation.Register{Instance: expecting("fine")})
	tagged := expecting("fine")
	tagged.Tags = []string{"new"}
	write(t, strict, 0, operation.Register{Instance: tagged})
	wantRefused(expecting("good"))
	tagged.Port++
	wantRefused(tagged)
}

func TestCheckThatWouldNeverRunIsRefusedThroughConsulsAPI(t *testing.T) {
	strict := newCluster(t).Join("n3", "", refuseBodies)
	i := expecting("fine")
	i.Consul = &registry.Consul{Host: "127.0.0.1", ID: "a"}
	i.Checks[0].Name = "body"
	i.Checks[0].Consul = &registry.ConsulCheck{}
	err := strict.Node.Edit(t.Context(), node.Caller{}, func(e *node.Edit) error { return e.Register(i, false) })
	if invalid, ok := errors.AsType[*registry.InvalidError](err); !ok || invalid.Field != "checks[0]" {
		t.Errorf("got %v, want checks[0] to be invalid", err)
	}
}

func TestNoCheckIsRefusedUntilAnUpgradeIsComplete(t *testing.T) {
	c := newCluster(t)
	c.SetCommandVersion(1)
	write(t, c.leader, 0, registration("b"))
	strict := c.Join("n3", "", refuseBodies)
	if err := tryRegister(t, strict, expecting("fine")); err != nil {
		t.Errorf("got %v, want no error", err)
	}
	c.SetCommandVersion(2)
	if err := tryRegister(t, strict, expecting("another")); !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("the first write after the upgrade: %v, want that it is invalid", err)
	}
}
