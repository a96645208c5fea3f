package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// healthySurvey has three nodes, of which n1 is the leader. The clock of this machine is wrong.
func healthySurvey() *survey {
	client, _ := apiclient.NewWith(apiclient.Options{Addresses: []string{"http://127.0.0.1:1"}})
	s := &survey{
		client:  client,
		cluster: api.Cluster{ID: "c", Leader: "n1", FailureTolerance: 1, Writes: api.Writes{Available: true}},
	}
	nextYear := time.Now().AddDate(1, 0, 0)
	for i, state := range []string{"leader", "follower", "follower"} {
		id := fmt.Sprintf("n%d", i+1)
		tls := &auth.Status{ExpiresAt: nextYear, CAExpiresAt: nextYear, GossipKeys: []string{"a"}}
		s.nodes = append(s.nodes, &node{
			ID: id, RaftID: id, Role: "voter", State: state, Health: api.NodeHealthy, TLS: tls,
			self:        api.Self{State: state, AppliedIndex: 9, Version: "v1"},
			clockOffset: time.Hour,
			diagnosis: api.Diagnosis{
				DiskFree: 100, DiskReserve: 10, RegistrySize: 10, RegistryCapacity: 100,
				Links: []api.Link{{RaftID: "n1"}, {RaftID: "n2"}, {RaftID: "n3"}},
			},
		})
	}
	s.cluster.Nodes = []api.Node{s.nodes[0].Node}
	return s
}

func TestChecks(t *testing.T) {
	const (
		skippedServices = "skipped instances, skipped syncs, skipped calls, skipped weights, skipped splits, " +
			"skipped last_day"
		skippedCluster  = "skipped version, skipped capacity"
		skippedMachines = "skipped clock, skipped disk_space, skipped disk_sync"
	)
	refused := errors.New("refused")
	setHealth := func(s *survey, i int, health string) { s.nodes[i].Health, s.cluster.FailureTolerance = health, 0 }
	loseLeader := func(s *survey) {
		s.cluster.Leader, s.cluster.Writes.Available = "", false
		s.readRegistry(t.Context())
	}
	has := func(c api.ServiceCondition) func(*survey) {
		c.Service = "shop"
		return func(s *survey) { s.conditions.Services = []api.ServiceCondition{c} }
	}
	expiredAgo := func(d time.Duration) api.Token { return api.Token{Name: "a", ExpiresAt: time.Now().Add(-d)} }
	soon := time.Now().Add(time.Hour)
	kill := func(s *survey, dead ...int) {
		for _, i := range dead {
			setHealth(s, i, api.NodeUnreachable)
			s.nodes[i].err, s.nodes[i].State, s.nodes[i].self = refused, "unknown", api.Self{}
			s.nodes[i].diagnosis.RegistryCapacity = 0
			for _, n := range s.nodes {
				n.diagnosis.Links[i].PeerError, n.diagnosis.Links[i].GossipTCPError = "refused", "refused"
			}
		}
	}
	for name, test := range map[string]struct {
		change func(s *survey)
		want   string
	}{
		"healthy":  {func(*survey) {}, ""},
		"one node": {func(s *survey) { s.nodes = s.nodes[:1] }, "warning quorum"},
		"dead node": {
			func(s *survey) { kill(s, 2) },
			"failed reachability n3, warning quorum, " + skippedCluster + ", " + skippedMachines,
		},
		"firewall before all ports": {
			func(s *survey) { kill(s, 2); s.nodes[2].seenAlive = true },
			"failed reachability n3, warning quorum, skipped replication, " + skippedCluster +
				", failed peer_port n3, failed gossip_port n3, " + skippedMachines,
		},
		"no quorum": {
			func(s *survey) { kill(s, 0, 1); loseLeader(s) },
			"failed reachability n1, failed reachability n2, failed quorum, skipped replication, " + skippedCluster +
				", skipped tokens, " + skippedMachines + ", " + skippedServices,
		},
		"no leader": {
			loseLeader,
			"failed quorum, skipped replication, skipped tokens, " + skippedServices,
		},
		"no writes": {func(s *survey) { s.cluster.Writes.Available = false }, "failed quorum"},
		"no diagnosis": {
			func(s *survey) { s.nodes[1].diagnosis, s.nodes[1].diagnosisErr = api.Diagnosis{}, refused },
			"failed reachability n2, skipped capacity, skipped peer_port, skipped gossip_port, skipped disk_space, " +
				"skipped disk_sync",
		},
		"closed HTTP port": {func(s *survey) { s.nodes[1].directErr = refused }, "failed reachability n2"},
		"tunnel to one node": {func(s *survey) {
			s.nodes[1].directErr, s.seeds = refused, []seed{{address: "a:1", self: api.Self{RaftID: "n2"}}}
		}, ""},
		"wrong address": {func(s *survey) { s.seeds = []seed{{address: "a:1", err: refused}} }, "warning reachability"},
		"other cluster": {
			func(s *survey) { s.seeds = []seed{{address: "a:1", self: api.Self{ID: "x", RaftID: "x"}}} },
			"failed reachability x",
		},
		"lag": {
			func(s *survey) { setHealth(s, 1, api.NodeCatchingUp) }, "warning quorum, failed replication n2",
		},
		"two versions": {func(s *survey) { s.nodes[1].self.Version = "v2" }, "failed version"},
		"closed peer port": {
			func(s *survey) {
				s.nodes[0].diagnosis.Links[1].PeerError = "refused"
				setHealth(s, 1, api.NodeUnhealthy)
			},
			"warning quorum, failed health n2, failed peer_port n2",
		},
		"closed UDP port": {func(s *survey) {
			for i := range 2 {
				s.nodes[i].diagnosis.Links[2].GossipUDPError = "no response"
				s.nodes[2].diagnosis.Links[i].GossipUDPError = "no response"
			}
		}, "failed gossip_port n3"},
		"TLS: expired certificate": {func(s *survey) {
			n, err := s.nodes[1], &apiclient.TLSError{Err: refused}
			n.TLS.ExpiresAt, n.err, n.directErr, n.State = time.Now().Add(-time.Hour), err, err, api.StateUnknown
			setHealth(s, 1, api.NodeUnhealthy)
			s.nodes[0].diagnosis.Links[1].PeerError, s.nodes[0].diagnosis.Links[1].GossipTCPError = "TLS: expired",
				"TLS: expired"
			s.nodes[0].diagnosis.Links[1].TLSFailed = true
		},
			"failed reachability n2, warning quorum, failed health n2, skipped version, failed peer_port n2, " +
				"failed gossip_port n2, failed certificates n2, " + skippedMachines},
		"TLS: refused renewal": {func(s *survey) { s.nodes[1].TLS.ReloadError = "tls.key" }, "failed certificates n2"},
		"TLS: other gossip key": {func(s *survey) {
			s.nodes[1].TLS.GossipKeys, s.nodes[0].diagnosis.Links[1].GossipUDPError = []string{"b", "a"}, "no response"
		}, "failed gossip_port"},
		"rotation of the gossip key": {func(s *survey) { s.nodes[1].TLS.GossipKeys = []string{"a", "b"} }, ""},
		"token expires": {
			func(s *survey) { s.tokens = []api.Token{{Name: "a", ExpiresAt: soon}} }, "warning tokens",
		},
		"token was rotated": {
			func(s *survey) { s.tokens = []api.Token{{Name: "a", ExpiresAt: soon}, {Name: "a"}} }, "",
		},
		"token has expired": {
			func(s *survey) { s.tokens = []api.Token{expiredAgo(time.Second)} }, "warning tokens",
		},
		"token expired long ago": {func(s *survey) { s.tokens = []api.Token{expiredAgo(8 * 24 * time.Hour)} }, ""},
		"replaced token has expired": {
			func(s *survey) { s.tokens = []api.Token{expiredAgo(time.Hour), {Name: "a"}} }, "note tokens",
		},

		"full registry":        {func(s *survey) { s.nodes[0].diagnosis.RegistrySize = 100 }, "warning capacity"},
		"nearly full registry": {func(s *survey) { s.nodes[0].diagnosis.RegistrySize = 80 }, "warning capacity"},
		"small follower":       {func(s *survey) { s.nodes[1].diagnosis.RegistryCapacity = 10 }, "warning capacity n2"},
		"version 0.1": {func(s *survey) {
			s.conditionsErr = api.ErrPathNotFound
			for _, n := range s.nodes {
				n.diagnosis.RegistryCapacity = 0
			}
		}, "skipped capacity, skipped instances, skipped calls, skipped splits"},

		"crashed": {
			has(api.ServiceCondition{Condition: api.ConditionDown, Cause: api.CauseCrashed}), "warning instances",
		},
		"later cause": {has(api.ServiceCondition{Condition: api.ConditionDegraded, Cause: "new"}), "warning instances"},
		"maintenance": {has(api.ServiceCondition{Condition: api.ConditionMaintenance}), ""},
		"working":     {has(api.ServiceCondition{Condition: api.ConditionWorking, Message: "p1 is starting"}), ""},
		"stale state": {
			has(api.ServiceCondition{Condition: api.ConditionUnknown, Cause: api.CauseStaleState}),
			"warning instances, warning calls",
		},
		"dead sync": {func(s *survey) { s.deadSyncs = []deadSync{{owner: "consul:dc1"}} }, "warning syncs"},

		"failing calls": {
			has(api.ServiceCondition{Condition: api.ConditionDegraded, Cause: api.CauseCallsFailing}), "warning calls",
		},
		"unhealthy and failing": {
			has(api.ServiceCondition{Condition: api.ConditionDown, Cause: api.CauseUnhealthy, FailedRatio: 1}),
			"warning instances, warning calls",
		},
		"missing reports": {
			has(api.ServiceCondition{Condition: api.ConditionUnknown, Cause: api.CauseMissingReports}), "warning calls",
		},
		"incomplete history": {func(s *survey) { s.lastDay.CompleteSince = &soon }, "note last_day"},

		"wrong clock":     {func(s *survey) { s.nodes[0].clockOffset -= 2 * time.Second }, "failed clock n1"},
		"imprecise clock": {func(s *survey) { s.nodes[0].clockOffset, s.nodes[0].clockError = 0, time.Hour }, ""},
		"full disk": {
			func(s *survey) { s.nodes[0].diagnosis.DiskFull = true }, "failed disk_space n1, skipped disk_sync",
		},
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
				if strings.HasPrefix(name, "TLS") &&
					(strings.Contains(r.Hint, "firewall") || strings.Contains(r.Hint, "Allow")) {
					t.Errorf("wrong advice: %+v, want nothing about firewalls", r)
				}
				if (r.Status == Failed || r.Status == Warning) == (r.Hint == "") {
					t.Errorf("wrong advice: %+v, want advice exactly for failures and warnings", r)
				}
			}
			status := OK
			if strings.Contains(test.want, "failed") {
				status = Failed
			} else if strings.Contains(test.want, "warning") || strings.Contains(test.want, "skipped") {
				status = Warning
			}
			if strings.Join(got, ", ") != test.want || report.Status != status {
				t.Errorf("got %s with %q, want %q", report.Status, got, test.want)
			}
		})
	}
}

func TestNoQuorumIsNotReportedWhileWritesSucceed(t *testing.T) {
	s := healthySurvey()
	s.nodes[1].Health = api.NodeUnreachable
	s.nodes[2].Health = api.NodeUnreachable
	if got := fmt.Sprint(s.checkQuorum()); !strings.Contains(got, "writes still succeed") {
		t.Errorf("got %s, want a warning that writes still succeed", got)
	}
}

func TestRunningVotersAreNotALostQuorum(t *testing.T) {
	for _, health := range []string{api.NodeUnhealthy, api.NodeCatchingUp} {
		for _, voters := range []int{1, 3} {
			s := healthySurvey()
			s.nodes = s.nodes[:voters]
			s.cluster.Writes = api.Writes{Reason: "disk full"}
			for _, n := range s.nodes {
				n.Health = health
			}
			got := fmt.Sprint(s.checkQuorum())
			if !strings.Contains(got, "writes are failing: disk full") || strings.Contains(got, "recover") {
				t.Errorf("with %d voters that are %s, got %s, want the reason and no recovery", voters, health, got)
			}
		}
	}
}

func TestServiceToCheckFirstLeads(t *testing.T) {
	s := healthySurvey()
	add := func(name string, c api.Condition, cause api.Cause, message string, causedBy ...string) {
		s.conditions.Services = append(s.conditions.Services,
			api.ServiceCondition{Service: name, Condition: c, Cause: cause, Message: message, CausedBy: causedBy})
	}
	for n := range 1000 {
		add(fmt.Sprint("a", n), api.ConditionUnknown, api.CauseMissingReports, "no reports")
	}
	add("orders", api.ConditionDown, api.CauseCallsFailing, "failing", "payments")
	add("payments", api.ConditionWorking, "", "calls from orders are failing")
	s.conditions.CheckFirst = "payments"

	f := s.checkCalls()
	if len(f) != 3 || !strings.HasPrefix(f[0].Hint, "Check payments first") ||
		!strings.Contains(f[1].Hint, "errors of payments") ||
		!strings.HasSuffix(f[2].Message, "a9, and 990 more: unknown: no reports") {
		t.Errorf("got %+v, want payments, orders, and one warning for the rest", f)
	}
}

func TestAdviceForAWrongClockNamesCertificates(t *testing.T) {
	s := healthySurvey()
	s.nodes[0].clockOffset += 2 * time.Hour
	if got := fmt.Sprint(s.checkClocks()); !strings.Contains(got, "certificates") {
		t.Errorf("got %s, want that a wrong clock breaks certificates", got)
	}
}

func TestManyServicesWithMixedWeightsGiveOneShortWarning(t *testing.T) {
	s := healthySurvey()
	for n := range 1000 {
		s.services = append(s.services, api.ServiceSummary{Name: fmt.Sprint("s", n), MixedWeights: true})
	}
	if f := s.checkWeights(); len(f) != 1 || !strings.HasSuffix(f[0].Message, "s9, and 990 more") {
		t.Errorf("got %+v, want one warning with ten names", f)
	}
}

func TestOnlyAnOldUnfinishedSplitIsAWarning(t *testing.T) {
	s := healthySurvey()
	old, recent := registry.TimeOf(time.Now().Add(-25*time.Hour)), registry.TimeOf(time.Now().Add(-23*time.Hour))
	s.policies.Policies = []*registry.Policy{
		{Service: "forgotten", Split: registry.Split{"2": 5}, SplitSince: old},
		{Service: "running", Split: registry.Split{"2": 5}, SplitSince: recent},
		{Service: "finished", Split: registry.Split{"1": 0}, SplitSince: old},
		{Service: "plain"},
	}
	if f := s.checkSplits(); len(f) != 1 || f[0].Status != Warning ||
		f[0].Message != "forgotten: the traffic split (2=5%) has not changed for 25 hours" {
		t.Errorf("got %+v", f)
	}
}

func TestRolloutProblems(t *testing.T) {
	paused := func(age time.Duration) api.Rollout {
		return api.Rollout{
			StartedAt: registry.TimeOf(time.Now().Add(-age)), Progress: &api.RolloutProgress{}, Warning: "it is paused",
		}
	}
	advancing := paused(time.Hour)
	advancing.Warning = ""
	for name, test := range map[string]struct {
		healthy []string
		running api.Rollout
		want    string
	}{
		"finished deploy":          {healthy: []string{"2", "2"}},
		"finished rollback":        {healthy: []string{"2", "bad"}},
		"baseline without version": {healthy: []string{"", "bad"}},
		"no instance":              {},
		"old version":              {healthy: []string{"2", "1", "bad"}, want: "serving traffic: 1, 2"},
		"old version in a rollout": {healthy: []string{"1", "2", "canary"}, running: advancing},
		"short pause":              {healthy: []string{"bad", "canary"}, running: paused(time.Minute)},
		"long pause":               {running: paused(time.Hour), want: "undecided after 1h"},
	} {
		p := &registry.Policy{AutoRollout: new(registry.Duration(4 * time.Minute)), Rollouts: registry.Rollouts{
			{Version: "1", State: registry.RolloutSkipped},
			{Version: "2", State: registry.RolloutPromoted},
			{Version: "bad", State: registry.RolloutRolledBack},
		}}
		if test.running.Progress != nil {
			p.Rollouts = append(p.Rollouts, registry.Rollout{Version: "canary", State: registry.RolloutRunning})
		}
		var healthy []*registry.Instance
		for _, version := range test.healthy {
			healthy = append(healthy, instanceOf(version, registry.Healthy))
		}
		got, _ := release{policy: p, instances: healthy, running: test.running}.rolloutProblem()
		if !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func instanceOf(version string, status registry.Status) *registry.Instance {
	return &registry.Instance{ID: "m" + version, Status: status, Metadata: map[string]string{"version": version}}
}

func TestExpiringCAIsReportedOnce90DaysBefore(t *testing.T) {
	for days, want := range map[int][]string{
		91: {"ok: no certificate expires before"},
		89: {"warning: the CA on n1, n2, n3 expires", "warning: the services CA on n1, n2, n3 expires"},
		9:  {"warning: the CA on n1, n2, n3 expires", "warning: the services CA on n1, n2, n3 expires"},
		-1: {"failed: the CA on n1, n2, n3 expired", "failed: the services CA on n1, n2, n3 expired"},
	} {
		s := healthySurvey()
		expiry := time.Now().AddDate(0, 0, days)
		for _, n := range s.nodes {
			n.TLS.ExpiresAt = expiry
			n.TLS.CAExpiresAt = expiry
			n.TLS.Services = &auth.ServicesStatus{Issuer: "a", Trusted: []string{"a"}, ExpiresAt: expiry}
		}
		begins := func(r Result, prefix string) bool {
			return strings.HasPrefix(fmt.Sprintf("%s: %s", r.Status, r.Message), prefix)
		}
		if got := s.checkCertificates(); !slices.EqualFunc(got, want, begins) {
			t.Errorf("with %d days left, got %v, want %q", days, got, want)
		}
	}
}

func TestServicesCAs(t *testing.T) {
	ca := func(days int, issuer string, trusted ...string) *auth.ServicesStatus {
		return &auth.ServicesStatus{Issuer: issuer, Trusted: trusted, ExpiresAt: time.Now().AddDate(0, 0, days)}
	}
	for want, third := range map[string]*auth.ServicesStatus{
		"no certificate expires before": ca(99, "a", "a", "b"),
		"the services CA on n3 expires": ca(9, "a", "a", "b"),
		"rotation":                      ca(99, "b", "a", "b"),
		"mTLS may fail":                 ca(99, "b", "b"),
		"n3 has no services CA":         nil,
	} {
		s := healthySurvey()
		s.nodes[0].TLS.Services, s.nodes[1].TLS.Services, s.nodes[2].TLS.Services = ca(99, "a", "a", "b"),
			ca(99, "a", "a", "b"), third
		if got := s.checkCertificates(); len(got) != 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}

func TestLastDayIsNamedWithoutAWarning(t *testing.T) {
	s := healthySurvey()
	s.lastDay.Summary = "1 incident and 9 crashes"
	crash := api.HistoryEvent{Kind: api.KindCrash, Message: "web: w1 crashed"}
	s.lastDay.Events = append(slices.Repeat([]api.HistoryEvent{crash}, maxNamedEvents+1),
		api.HistoryEvent{Kind: api.KindRelease, Message: "web 2 promoted"},
		api.HistoryEvent{Kind: api.KindIncident, Message: "web: the calls failed"})

	report := s.report()
	if report.Status != OK || report.Count(Note) != maxNamedEvents+2 {
		t.Errorf("got the status %s and %d notes", report.Status, report.Count(Note))
	}
	for _, want := range []string{"w1 crashed", "the calls failed", "9 crashes"} {
		if !strings.Contains(fmt.Sprint(report), want) {
			t.Errorf("%q is missing in %v", want, report)
		}
	}
}
