package node_test

import (
	"context"
	"errors"
	"runtime/debug"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
)

// admittedView returns a view for a caller with a memory quota.
func admittedView(t *testing.T, n *node.Node, address string) (node.View, node.Caller) {
	t.Helper()
	caller, err := n.Admit(node.Caller{Address: address}, 0, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(caller.Release)
	view, err := n.Read(t.Context(), caller, node.Consistency{})
	if err != nil {
		t.Fatal(err)
	}
	return view, caller
}

func TestSharedListIsChargedOnceAndItsErrorsAreNotShared(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A collection drops a list that no request has.
	n := newCluster(t).leader.Node
	for _, failure := range []error{context.Canceled, api.ErrRateLimited} {
		view, _ := admittedView(t, n, "10.0.0.1")
		fail := func(context.Context) ([]byte, error) { return []byte("half"), failure }
		if body, err := view.ShareList(t.Context(), "list", fail); body != nil || !errors.Is(err, failure) {
			t.Errorf("got %q, %v; want only the error %v", body, err, failure)
		}
	}

	const size = 1 << 20
	builds := 0
	for _, address := range []string{"10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"} {
		view, caller := admittedView(t, n, address)
		body, err := view.ShareList(t.Context(), "list", func(context.Context) ([]byte, error) {
			builds++
			return make([]byte, size), caller.Reserve(nil, size)
		})
		if len(body) != size || err != nil {
			t.Errorf("%s: got %d bytes, %v; want the whole list", address, len(body), err)
		}
	}
	if used := n.RequestMemory(); builds != 1 || used != 2*size {
		t.Errorf("got %d builds and %d reserved bytes; want 1 build, charged to its caller and once to all others",
			builds, used)
	}
}
