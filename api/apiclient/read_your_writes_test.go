package apiclient

import (
	"fmt"
	"net/http"
	"net/http/httptrace"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// The command line has no session, but several addresses, too.
func TestWriteStaysInTheClusterThatRespondedFirst(t *testing.T) {
	node := func(cluster string, handle http.HandlerFunc) *testNode {
		return serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(api.HeaderCluster, cluster)
			if expected := r.Header.Get(api.HeaderCluster); expected != "" && expected != cluster {
				failing(api.CodeConflict, api.NotApplied)(w, r)
				return
			}
			handle(w, r)
		})
	}
	one, two := node("C1", failing(api.CodeNoLeader, api.NotApplied)), node("C2", respondOK)
	for _, call := range []request{Deregister("payments", "p1", 0).request, RemoveNode("n2", false).request} {
		_, err := Do(t.Context(), client(t, one.url, two.url), Call[api.DeregisterResponse]{call})
		if api.ErrorCode(err) != api.CodeNoLeader || fault.IsUnknown(err) || two.asked.Load() == 0 {
			t.Errorf("%s %s: %v, want no_leader, not applied", call.method, call.path, err)
		}
	}
}

// An application that starts with an old cache file must be able to register in the cluster that exists now.
func TestWriteDoesNotDependOnTheClusterInTheCacheFile(t *testing.T) {
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(api.HeaderCluster, "C2")
		if expected := r.Header.Get(api.HeaderCluster); expected != "" && expected != "C2" {
			failing(api.CodeConflict, api.NotApplied)(w, r)
			return
		}
		respondOK(w, r)
	})
	c := clientWith(t, Options{Addresses: []string{node.url}, Session: true})
	c.Observe("C1", 100)
	if _, err := Do(t.Context(), c, Deregister("payments", "p1", 0)); err != nil {
		t.Error(err)
	}
	if cluster, index := c.LastSeen(); cluster != "C2" || index != 7 {
		t.Errorf("the client uses cluster %s from index %d, want C2 and 7", cluster, index)
	}
}

func TestSessionContinuesAfterRestoreFromOlderData(t *testing.T) {
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(api.HeaderCluster, "C1")
		w.Header().Set(api.HeaderIndex, "7")
		if r.URL.Query().Has(api.ParamMinIndex) && r.URL.Query().Get(api.ParamMinIndex) != "7" {
			failing(api.CodeIndexNotReached, "")(w, r)
			return
		}
		fmt.Fprint(w, `{"index": 7}`)
	})
	c := clientWith(t, Options{Addresses: []string{node.url}, Session: true})
	c.Observe("C1", 100)
	for range 2 {
		if result, err := Retry(t.Context(), c, ListServices(Query{})); err != nil || result.Index != 7 {
			t.Fatalf("got %+v, %v, want index 7", result, err)
		}
	}
	if node.asked.Load() != 3 {
		t.Errorf("asked %d times, want 3", node.asked.Load())
	}
}

// A node that waits for a cluster has got the address, and the name has another one by now.
func TestConnectionToANodeWithoutTheClusterIsNotUsedAgain(t *testing.T) {
	node := serve(t, failing(api.CodeNotReady, api.NotApplied))
	c := clientWith(t, Options{Addresses: []string{node.url}, Session: true})
	c.Observe("C1", 100)
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) {
		if conn.Reused {
			t.Error("the connection is used again, want a new one")
		}
	}})
	for range 2 {
		_, _ = Do(ctx, c, ListServices(Query{}))
	}
}
