package doctor

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
)

func TestLeaderDoesNotRespondForFailedNode(t *testing.T) {
	leader := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the leader was asked for %s, want no request", r.URL)
	}))
	defer leader.Close()
	follower := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.PathDiagnosis {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(api.HeaderLeader, leader.URL)
		_ = json.NewEncoder(w).Encode(api.Self{RaftID: "n2"})
	}))
	defer follower.Close()
	n := node{RaftID: "n2", HTTP: follower.URL}
	client, err := apiclient.New(n.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.ask(t.Context(), client, n.HTTP, ""); err != nil || n.diagnosisErr == nil {
		t.Errorf("got the errors %v and %v, want only one of the diagnosis", err, n.diagnosisErr)
	}
}
