package node_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
)

// emptySnapshot returns a valid snapshot without instances.
func emptySnapshot(t *testing.T) []byte {
	t.Helper()
	machine := fsm.NewMachine(store.NewState(), func() string { return "c" })
	backup, err := machine.Backup()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := backup.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestRestoreRejectsInvalidSnapshot(t *testing.T) {
	valid := emptySnapshot(t)
	flipped := bytes.Clone(valid)
	flipped[len(flipped)/2] ^= 1
	n := newCluster(t).leader.Node
	for name, body := range map[string][]byte{
		"empty": nil, "flipped bit": flipped, "truncated": valid[:len(valid)-1],
		"too long": append(bytes.Clone(valid), 0),
		"text":     []byte("no snapshot"),
	} {
		_, err := n.Restore(t.Context(), node.Caller{}, fsm.NoTokenChoice, bytes.NewReader(body))
		if !errors.Is(err, registry.ErrInvalid) || !strings.Contains(err.Error(), "incomplete snapshot") {
			t.Errorf("%s: got %v, want an invalid request", name, err)
		}
	}
}

func TestOneRestoreAtATime(t *testing.T) {
	n := newCluster(t).leader.Node
	body, client := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := n.Restore(context.WithoutCancel(t.Context()), node.Caller{}, fsm.NoTokenChoice, body)
		done <- err
	}()
	if _, err := client.Write([]byte("the beginning")); err != nil { // returns when Restore reads it
		t.Fatal(err)
	}
	if _, err := n.Restore(t.Context(), node.Caller{}, fsm.NoTokenChoice, bytes.NewReader(nil)); !errors.Is(err,
		fault.ErrConflict) {
		t.Errorf("the second restore returned %v, want a conflict", err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("the first restore returned %v, want an invalid request", err)
	}
	if _, err := n.Restore(t.Context(), node.Caller{}, fsm.NoTokenChoice, bytes.NewReader(nil)); errors.Is(err,
		fault.ErrConflict) {
		t.Errorf("a later restore returned %v, want no conflict", err)
	}
}

// A node of version 0.1 would find the instance invalid, and so would not restore what the others do.
func TestBackupWithALongCheckTimeoutIsRestoredOnlyAfterAnUpgrade(t *testing.T) {
	from := newCluster(t).leader
	i := registry.Instance{
		Service: "web", Address: "10.0.0.1", Port: 80, Consul: &registry.Consul{Host: "10.0.0.1", ID: "web"},
		Checks: []registry.Check{{
			Type: registry.CheckTCP, Interval: registry.Duration(time.Second),
			Timeout: registry.Duration(5 * time.Second), Consul: &registry.ConsulCheck{},
		}},
	}
	err := from.Node.Edit(t.Context(), node.Caller{}, func(e *node.Edit) error { return e.Register(i, false) })
	if err != nil {
		t.Fatal(err)
	}
	backup, err := from.Machine.Backup()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := backup.WriteTo(&b); err != nil {
		t.Fatal(err)
	}

	for version, want := range map[int]error{1: fault.ErrNodeTooOld, 2: nil} {
		to := newCluster(t)
		to.SetCommandVersion(version)
		_, err := to.leader.Node.Restore(t.Context(), node.Caller{}, fsm.NoTokenChoice, bytes.NewReader(b.Bytes()))
		if !errors.Is(err, want) {
			t.Errorf("command version %d: got %v, want %v", version, err, want)
		}
	}
}
