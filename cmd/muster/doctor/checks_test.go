package doctor

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

// healthySurvey has three nodes, of which n1 is the leader. The clock of this machine is wrong.
func healthySurvey() *survey {
	s := &survey{cluster: api.Cluster{ID: "c", CommitIndex: 9, Writes: api.Writes{Available: true}}}
	for i, state := range []string{"leader", "follower", "follower"} {
		id := fmt.Sprintf("n%d", i+1)
		s.nodes = append(s.nodes, &node{
			Node:        api.Node{ID: id, RaftID: id, Role: "voter", State: state},
			self:        api.Self{State: state, AppliedIndex: 9, Version: "v1"},
			clockOffset: time.Hour,
			diagnosis: api.Diagnosis{
				DiskFree: 100, DiskReserve: 10, Links: []api.Link{{RaftID: "n1"}, {RaftID: "n2"}, {RaftID: "n3"}},
			},
		})
	}
	return s
}

func TestChecks(t *testing.T) {
	refused := errors.New("refused")
	kill := func(s *survey, dead ...int) {
		for _, i := range dead {
			s.nodes[i].err, s.nodes[i].State, s.nodes[i].self = refused, "unknown", api.Self{}
			for _, n := range s.nodes {
				n.diagnosis.Links[i].PeerError, n.diagnosis.Links[i].GossipTCPError = "refused", "refused"
			}
		}
	}
	for name, test := range map[string]struct {
		change func(s *survey)
		want   string
	}{
		"healthy":   {func(*survey) {}, ""},
		"one node":  {func(s *survey) { s.nodes = s.nodes[:1] }, "warning quorum"},
		"dead node": {func(s *survey) { kill(s, 2) }, "failed reachability n3, warning quorum"},
		"no quorum": {
			func(s *survey) { kill(s, 0, 1) },
			"failed reachability n1, failed reachability n2, failed quorum, skipped replication",
		},
		"no leader":        {func(s *survey) { s.nodes[0].self.State = "candidate" }, "failed quorum, skipped replication"},
		"no writes":        {func(s *survey) { s.cluster.Writes.Available = false }, "failed quorum"},
		"closed HTTP port": {func(s *survey) { s.nodes[1].directErr = refused }, "failed reachability n2"},
		"tunnel to one node": {func(s *survey) {
			s.nodes[1].directErr, s.seeds = refused, []seed{{address: "a:1", self: api.Self{RaftID: "n2"}}}
		}, ""},
		"wrong address": {func(s *survey) { s.seeds = []seed{{address: "a:1", err: refused}} }, "warning reachability"},
		"other cluster": {
			func(s *survey) { s.seeds = []seed{{address: "a:1", self: api.Self{ID: "x", RaftID: "x"}}} },
			"failed reachability x",
		},
		"lag":          {func(s *survey) { s.nodes[1].self.AppliedIndex = 8 }, "warning quorum, failed replication n2"},
		"two versions": {func(s *survey) { s.nodes[1].self.Version = "v2" }, "failed version"},
		"closed peer port": {
			func(s *survey) { s.nodes[0].diagnosis.Links[1].PeerError = "refused" },
			"warning quorum, failed peer_port n2",
		},
		"closed UDP port": {func(s *survey) {
			for i := range 2 {
				s.nodes[i].diagnosis.Links[2].GossipUDPError = "no response"
				s.nodes[2].diagnosis.Links[i].GossipUDPError = "no response"
			}
		}, "failed gossip_port n3"},
		"wrong clock":      {func(s *survey) { s.nodes[0].clockOffset -= 2 * time.Second }, "failed clock n1"},
		"imprecise clock":  {func(s *survey) { s.nodes[0].clockOffset, s.nodes[0].clockError = 0, time.Hour }, ""},
		"full disk":        {func(s *survey) { s.nodes[0].diagnosis.DiskFull = true }, "failed disk_space n1"},
		"nearly full disk": {func(s *survey) { s.nodes[0].diagnosis.DiskFree = 19 }, "warning disk_space n1"},
		"slow disks": {func(s *survey) {
			s.nodes[0].diagnosis.DiskSync = registry.Duration(200 * time.Millisecond)
			s.nodes[1].diagnosis.DiskSync = registry.Duration(time.Second)
			s.nodes[2].diagnosis.DiskError = "stalled"
		}, "warning disk_sync n1, failed disk_sync n2, failed disk_sync n3"},
	} {
		t.Run(name, func(t *testing.T) {
			s := healthySurvey()
			test.change(s)
			report := s.report()
			var got []string
			for _, r := range report.Results {
				if r.Status != OK {
					got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %s", r.Status, r.Check, r.Node)))
				}
				if (r.Status == Failed || r.Status == Warning) == (r.Advice == "") {
					t.Errorf("wrong advice: %+v, want advice exactly for failures and warnings", r)
				}
			}
			if strings.Join(got, ", ") != test.want || (report.Status == Failed) != strings.Contains(test.want, "failed") {
				t.Errorf("got %s with %q, want %q", report.Status, got, test.want)
			}
		})
	}
}
