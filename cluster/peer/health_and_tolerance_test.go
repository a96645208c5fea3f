package peer

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
)

// healthyView returns the voters n0, n1, ..., followed by read replicas. n0 leads.
func healthyView(voters, replicas int) (v View) {
	var ids []string
	links := map[string]string{}
	for i := range voters + replicas {
		ids = append(ids, fmt.Sprint("n", i))
		links[ids[i]] = ""
	}
	for i, id := range ids {
		v = append(v,
			Entry{RaftID: id, Name: id, Voter: i < voters, RespondedAt: time.Now(), Status: Status{
				RaftStatus: RaftStatus{State: "follower", Term: 2, Leader: "n0", Voters: ids[:voters], Current: true},
				Links:      maps.Clone(links),
			}})
	}
	v[0].Status.State = api.StateLeader
	return v
}

func TestHealthAndFailureTolerance(t *testing.T) {
	expired := &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired}}
	for _, test := range []struct {
		name      string
		fault     func(v View)
		want      string // the start of what is said about the members that are not healthy
		tolerance int
	}{
		{"no fault", func(View) {}, "", 2},
		{
			"no response", func(v View) {
				v[1].Err, v[0].Status.Links["n1"] = ErrNoResponse, "lost"
			}, "n1 unreachable", 1,
		},
		{"stopping", func(v View) { v[1].Status.Stopping = true }, "n1 stopped", 1},
		{"own problem", func(v View) { v[1].Status.Problem = "disk full" }, "n1 unhealthy disk full", 1},
		{"expired certificate", func(v View) { v[1].Err = expired }, "n1 unhealthy TLS: ", 1},
		{"behind the log", func(v View) { v[1].Status.Current = false }, "n1 catching_up", 1},
		{"vote not confirmed", func(v View) { v[1].Status.AwaitsVote = true }, "n1 catching_up", 1},
		{"follows no leader", func(v View) { v[1].Status.Leader = "" }, "n1 catching_up", 1},
		{"old configuration", func(v View) { v[1].Status.Voters = v[1].Status.Voters[:3] }, "", 1},
		{"unknown link", func(v View) { delete(v[0].Status.Links, "n1") }, "n1 catching_up", 1},
		{
			"link between followers", func(v View) { v[1].Status.Links["n2"] = "lost" },
			"n2 unhealthy n1 cannot connect to n2: lost", 1,
		},
		{"closed port", func(v View) {
			v[2].Status.Links["n1"], v[5].Status.Links["n1"], v[3].Status.Links["n1"] = "a", "b", "c"
		},
			"n1 unhealthy", 1},
		{"link of a read replica", func(v View) { v[1].Status.Links["n5"] = "lost" }, "n5 unhealthy", 2},
		{"no leader", func(v View) { v[0].Err = ErrNoResponse }, "n0 unreachable", 0},
		{"leader takes no writes", func(v View) { v[0].Status.WriteError = &EncodedError{} }, "", 0},
		{"this node has an old configuration", func(v View) { v[4].Voter = false }, "", 0},
	} {
		v := healthyView(5, 1)
		test.fault(v)
		var said []string
		for id, h := range v.Health() {
			if h.State != api.NodeHealthy {
				said = append(said, id+" "+h.State+" "+h.Problem)
			}
		}
		if len(said) != min(len(test.want), 1) || !strings.HasPrefix(strings.Join(said, ""), test.want) {
			t.Errorf("%s: the health is %q, want %q", test.name, said, test.want)
		}
		if got := v.FailureTolerance(); got != test.tolerance {
			t.Errorf("%s: the failure tolerance is %d, want %d", test.name, got, test.tolerance)
		}
	}
}

func TestHealthyVotersAreAllConnected(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := healthyView(rapid.IntRange(1, 7).Draw(t, "voters"), 2)
		faults := rapid.IntRange(0, 6).Draw(t, "faults")
		for range faults {
			from, to := rapid.IntRange(0, len(v)-1).Draw(t, "from"), rapid.IntRange(0, len(v)-1).Draw(t, "to")
			v[from].Status.Links[v[to].RaftID] = "blocked"
		}
		health := v.Health()
		healthy := v.Filter(func(e Entry) bool { return health[e.RaftID].State == api.NodeHealthy })
		if len(healthy) < len(v)-faults {
			t.Fatalf("%d faults leave %d of %d members healthy", faults, len(healthy), len(v))
		}
		for _, a := range healthy {
			for _, b := range healthy {
				if a.RaftID != b.RaftID && (a.Voter || b.Voter) && a.Status.Links[b.RaftID] != "" {
					t.Fatalf("%s can't connect to %s, and both are healthy", a.Name, b.Name)
				}
			}
		}
	})
}
