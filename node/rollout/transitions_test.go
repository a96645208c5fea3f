package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// want compares the records with a text such as "1:skipped/already_running 2:running/5%".
func (c *cluster) want(records string) {
	c.t.Helper()
	var got []string
	for _, r := range c.policy().Rollouts {
		detail := string(r.Reason.Code)
		if r.State == registry.RolloutRunning {
			detail = fmt.Sprintf("%g%%", c.rollout(r.Version).Share)
		}
		got = append(got, fmt.Sprintf("%s:%s/%s", r.Version, r.State, detail))
	}
	if got := strings.Join(got, " "); got != records {
		c.t.Fatalf("the records are\n%s, want\n%s", got, records)
	}
}

func (c *cluster) wantError(err, want error, words string) {
	c.t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), words) {
		c.t.Fatalf("got the error %v, want %v with %q", err, want, words)
	}
}

// Each test begins with three instances of the accepted version 1.
func TestTransitions(t *testing.T) {
	const first = "1:skipped/already_running "
	for name, test := range map[string]func(*cluster){
		"the entry of the instance starts the rollout, and a good one takes two more": func(c *cluster) {
			c.register("2")
			i, err := c.leader.Machine.Catalog().State().Instance(service, "2")
			c.must(err)
			c.want(first + "2:running/5%")
			time.Sleep(20 * time.Second)
			c.want(first + "2:running/25%")
			time.Sleep(time.Minute)
			if id, last := c.rollout("2").ID, c.leader.Machine.Applied(); id != i.CreateIndex || last != id+2 {
				c.t.Fatalf("the instance has the index %d, the rollout %d, and its verdict %d", i.CreateIndex, id, last)
			}
		},
		"a canary whose machine boots last after a power cut has not crashed": func(c *cluster) {
			c.register("2")
			c.elect()
			time.Sleep(10 * time.Second)
			c.setHealth("2", registry.Unhealthy)
			c.setHealth("2", registry.Healthy)
			time.Sleep(2 * time.Minute)
			c.want(first + "2:skipped/no_traffic")
		},
		"a new leader counts a reported exit at once": func(c *cluster) {
			c.register("2")
			c.elect()
			time.Sleep(10 * time.Second)
			c.crash("2")
			c.register("2")
			time.Sleep(2 * time.Minute)
			c.want(first + "2:rolled_back/crashes")
		},
		"a new leader counts other crashes after the grace period": func(c *cluster) {
			c.register("2")
			c.elect()
			time.Sleep(registry.RolloutGracePeriod + 10*time.Second)
			c.setHealth("2", registry.Unhealthy)
			c.setHealth("2", registry.Healthy)
			time.Sleep(2 * time.Minute)
			c.want(first + "2:rolled_back/crashes")
		},
		"the end of a host's maintenance starts a rollout": func(c *cluster) {
			setMaintenance := func(enabled bool) {
				change := fsm.HostMaintenanceChange{Host: "127.0.0.2", Enabled: enabled}
				_, err := c.leader.Propose(c.t.Context(), change)
				c.must(err)
			}
			setMaintenance(true)
			i := instanceOf("2")
			i.Address = "127.0.0.2"
			c.must(send(c, apiclient.Register(i)))
			c.want(strings.TrimSpace(first))
			setMaintenance(false)
			c.want(first + "2:running/5%")
		},
		"the first step ends when a baseline instance leaves": func(c *cluster) {
			c.deregister("1.a")
			c.register("2.a")
			c.want(first + "2:running/5%")
			c.deregister("1.b")
			c.want(first + "2:running/50%")
		},
		"a canary that seems broken keeps its cap until it works again": func(c *cluster) {
			c.register("2")
			time.Sleep(12 * time.Second)
			for _, tries := range []api.TryReport{failed("2", 3), succeeded("2", 3)} {
				c.want(first + "2:running/5%")
				c.report(tries, succeeded("1", 57))
				time.Sleep(5 * time.Second)
			}
			c.want(first + "2:running/25%")
		},
		"an instance that changes its version in place is capped": func(c *cluster) {
			i := instanceOf("2")
			i.ID = "1.a"
			c.must(send(c, apiclient.Register(i)))
			c.want(first + "2:running/5%")
		},
		"a flapping canary writes no policy": func(c *cluster) {
			c.register("2.a", "2.b")
			before := c.policy().ModifyIndex
			c.setHealth("2.b", registry.Unhealthy)
			c.setHealth("2.b", registry.Healthy)
			if after := c.policy().ModifyIndex; after != before {
				c.t.Fatalf("the index of the policy went from %d to %d", before, after)
			}
		},
		"instances without a version are the baseline": func(c *cluster) {
			i := instanceOf("unversioned")
			i.Metadata = nil
			c.must(send(c, apiclient.Register(i)))
			for _, id := range []string{"1.a", "1.b", "1.c"} {
				c.deregister(id)
			}
			c.register("2")
			c.want(first + "2:running/5%")
		},
		"copies from another site start no rollout, and are no baseline": func(c *cluster) {
			for _, id := range []string{"1.a", "1.b", "1.c"} {
				c.deregister(id)
			}
			for _, version := range []string{"1", "7"} {
				i := instanceOf(version)
				i.ID = "cluster:west:" + version + "-5f0c1a2b"
				c.must(send(c, apiclient.Register(i)))
			}
			c.register("2")
			c.want(first + "2:skipped/no_baseline")
		},
		"a version without a baseline is skipped, even beside a rejected one": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutAbort, "2"))
			for _, id := range []string{"1.a", "1.b", "1.c"} {
				c.deregister(id)
			}
			c.register("3")
			c.want(first + "2:rolled_back/aborted 3:skipped/no_baseline")
		},
		"another version supersedes the canary": func(c *cluster) {
			c.register("2.a", "2.b", "2.c", "2.d", "3.a", "3.b", "3.c")
			c.deregister("1.a")
			c.register("4")
			c.deregister("1.b")
			c.register("5")
			c.want(first + "2:rolled_back/superseded 3:skipped/superseded 4:rolled_back/superseded 5:running/5%")
		},
		"a superseded canary that has all calls stays, even in its first step": func(c *cluster) {
			for _, id := range []string{"1.a", "1.b", "1.c"} {
				c.setHealth(id, registry.Unhealthy)
			}
			c.register("2.a", "2.b", "2.c", "2.d", "3")
			c.want(first + "2:skipped/superseded 3:running/5%")
		},
		"an old version can be aborted during a rollout, but not the last one": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutPromote, "2"))
			c.register("3")
			c.must(c.change(api.RolloutAbort, "1"))
			c.wantError(c.change(api.RolloutAbort, "2"), fault.ErrConflict, "no other accepted version")
			c.wantError(c.change(api.RolloutRetry, "1"), fault.ErrConflict, "ongoing rollout of payments 3")
			c.want("1:rolled_back/aborted 2:promoted/manual 3:running/50%")
		},
		"a rollout without any instance can be aborted": func(c *cluster) {
			c.register("2")
			for _, id := range []string{"2", "1.a", "1.b", "1.c"} {
				c.deregister(id)
			}
			c.must(c.change(api.RolloutAbort, "2"))
			c.want(first + "2:rolled_back/aborted")
		},
		"a retry waits for a healthy instance": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutAbort, "2"))
			c.deregister("2")
			c.must(c.change(api.RolloutRetry, "2"))
			c.want(strings.TrimSpace(first))
			c.register("2")
			c.want(first + "2:running/5%")
			c.wantError(c.change(api.RolloutRetry, "1"), fault.ErrConflict, "has been accepted")
			c.wantError(c.change(api.RolloutPromote, "9"), registry.ErrRolloutNotFound, "version=9")
		},
		"a decision about an earlier rollout is refused": func(c *cluster) {
			c.register("2")
			late := fsm.DecideRollout{Service: service, ID: c.rollout("2").ID, State: registry.RolloutPromoted}
			c.must(c.change(api.RolloutAbort, "2"))
			c.must(c.change(api.RolloutRetry, "2"))
			_, err := c.leader.ProposeAsLeader(c.t.Context(), late)
			c.wantError(err, registry.ErrPreconditionFailed, "already ended")
			c.want(first + "2:running/5%")
		},
		"other changes of the policy keep the records": func(c *cluster) {
			c.register("2")
			c.must(c.setPolicy(registry.Policy{Retries: new(1)}))
			c.must(send(c, apiclient.DeletePolicy(c.policy(), 0)))
			err := c.setPolicy(registry.Policy{Split: registry.Split{"2": 0}})
			c.wantError(err, fault.ErrConflict, "muster rollout abort")
			c.want(first + "2:running/5%")
		},
		"a broken canary gets its cap back after a baseline instance has left": func(c *cluster) {
			c.register("2")
			time.Sleep(2 * time.Second)
			c.deregister("1.a")
			for _, tries := range []api.TryReport{failed("2", 9), succeeded("2", 3)} {
				before := c.rollout("2").Share
				c.report(tries, succeeded("1", 57))
				time.Sleep(5 * time.Second)
				if after := c.rollout("2").Share; before == after || (after == 5) != tries.Result.Failed() {
					c.t.Fatalf("after %s, the share went from %g%% to %g%%", tries.Result, before, after)
				}
			}
		},
		"a canary that is stopped starts again when it returns": func(c *cluster) {
			c.register("2")
			c.deregister("2")
			time.Sleep(time.Minute)
			c.want(strings.TrimSpace(first))
			c.register("2")
			c.want(first + "2:running/5%")
		},
		"an invalid version is no baseline": func(c *cluster) {
			i := instanceOf("empty")
			i.Metadata["version"] = ""
			c.must(send(c, apiclient.Register(i)))
			for _, id := range []string{"1.a", "1.b", "1.c"} {
				c.deregister(id)
			}
			c.register("2")
			c.want(first + "2:skipped/no_baseline")
		},
		"a stale entry can't take over the traffic": func(c *cluster) {
			c.deregister("1.b")
			i := instanceOf("2")
			i.Port = instanceOf("1.a").Port
			c.must(send(c, apiclient.Register(i)))
			c.deregister("1.c")
			c.wantError(c.change(api.RolloutAbort, "2"), fault.ErrConflict, "no other accepted version")
		},
		"rollouts can't be disabled while a rejected version runs": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutAbort, "2"))
			c.wantError(c.enable(0), fault.ErrConflict, "muster rollout promote payments 2")
			c.must(send(c, apiclient.DeletePolicy(c.policy(), 0)))
			c.want(first + "2:rolled_back/aborted")
			c.deregister("2")
			c.must(c.enable(0))
			c.want("")
		},
		"the live setting and records win in a restore": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutPromote, "2"))
			backup := c.backup()
			c.must(c.change(api.RolloutAbort, "2"))
			c.register("3")
			c.must(c.enable(time.Hour))
			if got := c.restore(backup).RolloutsDisabled; len(got) > 0 || *c.policy().AutoRollout != 3600e9 {
				c.t.Fatalf("the response names %q, and the duration is %s", got, c.policy().AutoRollout)
			}
			c.register("3")
			c.want(first + "2:rolled_back/aborted 3:running/5%")
		},
		"a restore does not give the old version to a process that has replaced it": func(c *cluster) {
			backup := c.backup()
			i := instanceOf("2")
			i.ID, i.Lease = "1.a", &registry.Lease{TTL: registry.Duration(time.Hour)}
			c.must(send(c, apiclient.Register(i)))
			c.restore(backup)
			if got, _ := c.leader.Machine.Catalog().State().Instance(service, "1.a"); got.Version() != "2" {
				c.t.Fatalf("the process has the version %s, want 2", got.Version())
			}
			c.must(send(c, apiclient.GetInstance(service, "1.b")))
		},
		"the live setting wins over the split of a backup": func(c *cluster) {
			c.must(c.setPolicy(registry.Policy{AutoRollout: new(registry.Duration), Split: registry.Split{"2": 5}}))
			backup := c.backup()
			c.must(c.setPolicy(registry.Policy{AutoRollout: new(registry.Duration(time.Hour))}))
			c.restore(backup)
			if p := c.policy(); len(p.Split) > 0 || p.RolloutDuration() != time.Hour {
				c.t.Fatalf("got %+v", p)
			}
		},
		"a restore that keeps live records accepts no new version": func(c *cluster) {
			c.restore(newCluster(c.t).backup())
			c.register("2", "1.a")
			c.want(first + "2:running/5%")
		},
		"after the loss of all nodes, a restore accepts what runs unless the backup rejects it": func(c *cluster) {
			c.register("2")
			c.must(c.change(api.RolloutAbort, "2"))
			dead := instanceOf("dead")
			dead.Lease = &registry.Lease{TTL: registry.Duration(time.Hour)}
			c.must(send(c, apiclient.Register(dead)))
			backup := c.backup()

			c = newCluster(c.t)
			c.register("2", "before")
			c.restore(backup)
			time.Sleep(50 * time.Second)
			c.register("2", "during")
			const restored = "before:skipped/already_running during:skipped/already_running"
			c.want(first + "2:rolled_back/aborted " + restored)
			c.must(c.change(api.RolloutRetry, "2"))
			c.want(first + restored + " 2:running/5%")
			time.Sleep(15 * time.Second)
			c.register("after")
			c.want(first + restored + " 2:rolled_back/superseded after:running/5%")
		},
		"the record is bounded": func(c *cluster) {
			for n := range 100 {
				c.register(fmt.Sprint("stopped", n))
				c.deregister(fmt.Sprint("stopped", n))
			}
			if all := c.policy().Rollouts; len(all) != 33 || !all.InBaseline("1") {
				c.t.Fatalf("got %d records, want the last 32 and the running version", len(all))
			}
			for n := range 200 {
				c.register(fmt.Sprintf("%0128d", n))
			}
			if all := c.policy().Rollouts; len(all) != 128 {
				c.t.Fatalf("got %d records, want 128", len(all))
			}
			c.restore(c.backup()) // The largest record can still be loaded.
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				c.register("1.a", "1.b", "1.c")
				c.must(c.enable(time.Minute))
				test(c)
			})
		})
	}
}

func TestRejectedInstanceIsFailingOnlyAsTheFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.register("1")
		c.must(c.enable(time.Minute))
		c.register("2")
		c.must(c.change(api.RolloutAbort, "2"))
		c.must(send(c, apiclient.ReportCalls(api.CallReport{
			From: "shop", To: service, Period: registry.Duration(time.Second), Count: 2, Failed: 2,
			Instances: []api.InstanceFailures{{ID: "2", FailedTries: 2, Cause: "status 500", Failing: true}},
		})))
		isFailing := func() bool {
			calls, err := apiclient.Do(t.Context(), c.client, apiclient.ListCalls(service, time.Minute))
			c.must(err)
			return calls.Body.Services[0].Instances[0].Failing
		}

		if isFailing() {
			t.Error("the instance is failing although it gets no calls")
		}
		c.deregister("1")
		if !isFailing() {
			t.Error("the instance is not failing although it gets all calls")
		}
	})
}

func TestBusyMeshLosesNoCountOfARollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.register("1")
		c.must(c.enable(time.Minute))
		c.register("2")
		for round := range 4 {
			time.Sleep(time.Second)
			c.report(failed("2", 9), succeeded("1", 99))
			for batch := range 5 {
				var others []api.CallReport
				for n := range 1000 {
					from := fmt.Sprint("caller-", round, "-", batch, "-", n)
					others = append(others, api.CallReport{From: from, To: "other", Period: 5e9, Count: 1})
				}
				c.must(send(c, apiclient.ReportCalls(others...)))
			}
			time.Sleep(4 * time.Second)
		}
		calls, err := apiclient.Do(t.Context(), c.client, apiclient.ListCalls(service, time.Minute))
		c.must(err)
		if r := c.rollout("2"); r.Reason.Canary.Failed != 27 || len(calls.Body.IncompleteNodes) != 1 {
			t.Errorf("got %+v and the incomplete nodes %q, want 27 failures and n3", r, calls.Body.IncompleteNodes)
		}
	})
}

// oldFollowerLog refuses the commands that a node of version 0.1 does not know.
type oldFollowerLog struct{ node.Log }

func (l oldFollowerLog) ProposeAsLeader(ctx context.Context, command fsm.Command) (fsm.Result, error) {
	if command.MinVersion() > 1 {
		return fsm.Result{}, fault.ErrNodeTooOld
	}
	return l.Log.ProposeAsLeader(ctx, command)
}

func TestStoppedCanaryIsRejectedUntilAllNodesAreUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.standby = c.log.Join("n4", "", func(config *node.Config) { config.Log = oldFollowerLog{config.Log} })
		c.elect()
		c.register("1")
		c.must(c.enable(time.Minute))
		c.register("2")
		c.deregister("2")
		time.Sleep(time.Minute)
		c.want("1:skipped/already_running 2:rolled_back/unhealthy")
	})
}
