package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// holdTest is a service with automatic rollouts whose baseline is the instance old. The instance new has the
// version 2, and waits for its readiness.
type holdTest struct {
	*testing.T
	cluster      *testCluster
	node         *testNode
	version      string // of the instance new
	config       func(*Config)
	registration *Registration
	result       chan error // of AwaitReady

	mu     sync.Mutex
	reason error // the last one of AwaitReady
}

func runHoldTest(t *testing.T, test func(*holdTest)) {
	synctest.Test(t, func(t *testing.T) {
		h := &holdTest{T: t, cluster: newCluster(t, "c"), version: "2", result: make(chan error, 1)}
		h.node = startNode(t, h.cluster)
		h.cluster.write(operation.Register{Instance: instanceWithVersion("old", "1")})
		h.setDuration(time.Hour)
		test(h)
	})
}

func instanceWithVersion(id, version string) registry.Instance {
	i := registry.Instance{Service: "payments", ID: id, Address: "127.0.0.1", Port: 80}
	if id == "new" {
		i.Port = 81
	}
	i.Metadata = map[string]string{"version": version}
	return i.Normalize()
}

func (h *holdTest) setDuration(d time.Duration) {
	change := fsm.PolicyChange{Policy: registry.Policy{Service: "payments", AutoRollout: new(registry.Duration(d))}}
	if _, _, err := h.cluster.leader.Node.ChangePolicy(h.Context(), node.Caller{}, change, 0); err != nil {
		h.Fatal(err)
	}
}

func (h *holdTest) change(action api.RolloutAction) {
	change := fsm.RolloutChange{Service: "payments", Version: "2", Action: action}
	if _, err := h.cluster.leader.Node.ChangeRollout(h.Context(), node.Caller{}, change, 0); err != nil {
		h.Fatal(err)
	}
}

func (h *holdTest) setMaintenance(enabled bool) {
	maintenance := registry.Maintenance{Enabled: enabled}
	h.cluster.write(operation.SetMaintenance{Service: "payments", ID: "new", Maintenance: maintenance})
}

func (h *holdTest) register() {
	c := newClient(h.T, h.config, h.node)
	r, err := c.Register(h.Context(), instanceWithVersion("new", h.version), InBackground())
	if err != nil {
		h.Fatal(err)
	}
	h.registration = r
	synctest.Wait()
}

func (h *holdTest) await() {
	registration, result := h.registration, h.result // A restart replaces them.
	go func() {
		result <- registration.AwaitReady(h.Context(), func(reason error) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.reason = reason
		})
	}()
}

func (h *holdTest) start() {
	h.register()
	h.await()
}

// wantWaiting checks that the instance is still not ready after some time, and returns the reason.
func (h *holdTest) wantWaiting(after time.Duration) error {
	h.Helper()
	select {
	case err := <-h.result:
		h.Fatalf("AwaitReady has returned %v", err)
	case <-time.After(after):
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reason
}

func (h *holdTest) wantHeld(after time.Duration, state registry.RolloutState, pending bool) {
	h.Helper()
	reason := h.wantWaiting(after)
	if held, ok := errors.AsType[*HoldError](reason); !ok || held.State != state || held.Pending != pending {
		h.Fatalf("the reason is %#v, want a hold in the state %s with Pending=%t", reason, state, pending)
	}
}

func (h *holdTest) wantReady(within time.Duration) {
	h.Helper()
	select {
	case err := <-h.result:
		if err != nil {
			h.Fatal(err)
		}
	case <-time.After(within):
		h.Fatalf("not ready within %s: %v", within, h.wantWaiting(0))
	}
}

func TestCanaryIsHeldUntilItsVerdict(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.setDuration(time.Minute)
		h.start()
		h.wantHeld(55*time.Second, registry.RolloutRunning, true)
		h.wantReady(15 * time.Second)
	})
}

func TestRejectedVersionIsHeldUntilAnOperatorActs(t *testing.T) {
	for name, release := range map[string]func(*holdTest){
		"promote": func(h *holdTest) { h.change(api.RolloutPromote) },
		"disable": func(h *holdTest) { h.setDuration(0) },
	} {
		t.Run(name, func(t *testing.T) {
			runHoldTest(t, func(h *holdTest) {
				h.start()
				h.change(api.RolloutAbort)
				h.wantHeld(2*time.Minute, registry.RolloutRolledBack, false)
				h.change(api.RolloutRetry)
				h.wantHeld(2*time.Second, registry.RolloutRunning, true)
				release(h)
				h.wantReady(2 * time.Second)
			})
		})
	}
}

func TestRejectedVersionIsReleasedOnlyAfterALastingLossOfTheBaseline(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.start()
		h.change(api.RolloutAbort)
		h.cluster.remove("payments", "old")
		h.wantHeld(25*time.Second, registry.RolloutRolledBack, true)

		// Both the return of the baseline and an outage of the registry start the 30 s again.
		h.cluster.write(operation.Register{Instance: instanceWithVersion("old", "1")})
		h.wantHeld(2*time.Second, registry.RolloutRolledBack, false)
		h.cluster.remove("payments", "old")
		h.wantHeld(25*time.Second, registry.RolloutRolledBack, true)
		h.node.intercept(refuse)
		h.wantHeld(time.Minute, registry.RolloutRolledBack, true)
		h.node.intercept(nil)
		h.wantHeld(25*time.Second, registry.RolloutRolledBack, true)

		h.wantReady(10 * time.Second)
	})
}

func TestOutageDoesNotEndAHold(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.start()
		h.wantHeld(time.Second, registry.RolloutRunning, true)
		h.node.intercept(refuse)
		h.wantHeld(5*time.Minute, registry.RolloutRunning, true)
	})
}

// The follower has not even seen that rollouts are enabled, so its own state would release the canary.
func TestLaggingFollowerNeverReleasesACanary(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.setDuration(0)
		h.cluster.write(operation.Register{Instance: instanceWithVersion("new", "1")})
		synctest.Wait()
		h.node.member.Pause()
		h.setDuration(time.Hour)

		h.start()
		_ = h.wantWaiting(5 * time.Minute)
		h.node.member.Resume()
		h.wantHeld(5*time.Second, registry.RolloutRunning, true)
	})
}

// The follower has the registration, but not the check result that starts the rollout.
func TestFollowerThatLagsAfterTheRegistrationNeverReleasesACanary(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		report := func(status registry.Status) {
			health := registry.Report{Status: status}
			h.cluster.write(operation.ReportHealth{Service: "payments", ID: "new", Report: health})
		}
		h.cluster.write(operation.Register{Instance: instanceWithVersion("new", "1")})
		report(registry.Unhealthy)
		h.start()
		_ = h.wantWaiting(time.Second)

		h.node.member.Pause()
		report(registry.Healthy)
		_ = h.wantWaiting(5 * time.Minute)
		h.node.member.Resume()
		h.wantHeld(5*time.Second, registry.RolloutRunning, true)
	})
}

func TestOutageCompletesAStartThatCannotBeHeld(t *testing.T) {
	t.Run("before the registration", func(t *testing.T) {
		runHoldTest(t, func(h *holdTest) {
			h.node.intercept(refuse)
			h.start()
			_ = h.wantWaiting(4 * time.Second)
			h.wantReady(10 * time.Second)
		})
	})
	t.Run("without automatic rollouts", func(t *testing.T) {
		runHoldTest(t, func(h *holdTest) {
			h.setDuration(0)
			h.register()
			report := registry.Report{Status: registry.Unhealthy, Output: "warming up"}
			h.cluster.write(operation.ReportHealth{Service: "payments", ID: "new", Report: report})
			h.await()
			if reason := h.wantWaiting(time.Minute); !strings.Contains(reason.Error(), "warming up") {
				h.Errorf("the reason is %q, want that of the report", reason)
			}
			h.node.intercept(refuse)
			h.wantReady(15 * time.Second)
		})
	})
}

func refuseToken(w http.ResponseWriter, _ *http.Request) bool {
	problem(w, api.CodeUnauthorized)
	return true
}

// Otherwise systemd would extend the start forever.
func TestHoldThatCannotEndByItselfIsNotPending(t *testing.T) {
	for name, disturb := range map[string]func(*holdTest){
		"revoked token": func(h *holdTest) { h.node.intercept(refuseToken) },
		"neither side is healthy": func(h *holdTest) {
			h.cluster.remove("payments", "old")
			if err := h.registration.Report(h.Context(), registry.Unhealthy, "stuck"); err != nil {
				h.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runHoldTest(t, func(h *holdTest) {
				h.start()
				h.wantHeld(time.Second, registry.RolloutRunning, true)
				disturb(h)
				h.wantHeld(5*time.Minute, registry.RolloutRunning, false)
			})
		})
	}
}

func TestWrongTokenDoesNotCompleteAStart(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.node.intercept(refuseToken)
		h.start()
		if reason := h.wantWaiting(time.Minute); !errors.Is(reason, ErrUnauthorized) {
			h.Errorf("the reason is %v, want ErrUnauthorized", reason)
		}
	})
}

func TestOnlyMaintenanceAtTheStartPreventsAHold(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.register()
		h.setMaintenance(true)
		h.await()
		h.wantReady(time.Second)
	})
	runHoldTest(t, func(h *holdTest) {
		h.start()
		h.wantHeld(time.Second, registry.RolloutRunning, true)
		h.setMaintenance(true)
		h.wantHeld(10*time.Second, registry.RolloutRunning, true)

		// After a retry, the version is new, and has no rollout while its only instance is in maintenance.
		h.change(api.RolloutAbort)
		h.change(api.RolloutRetry)
		_ = h.wantWaiting(time.Minute)
		h.setMaintenance(false)
		h.wantHeld(2*time.Second, registry.RolloutRunning, true)
	})
}

func TestInstanceThatWasReadyIsNeverHeld(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.start()
		h.change(api.RolloutPromote)
		h.wantReady(2 * time.Second)
		h.change(api.RolloutAbort)
		h.await()
		h.wantReady(time.Second)
	})
}

func TestAwaitReadyFailsWhenItsContextOrRegistrationEnds(t *testing.T) {
	runHoldTest(t, func(h *holdTest) {
		h.register()
		ctx, cancel := context.WithTimeout(h.Context(), 10*time.Second)
		defer cancel()
		err := h.registration.AwaitReady(ctx, nil)
		if _, isHeld := errors.AsType[*HoldError](err); !isHeld || !errors.Is(err, context.DeadlineExceeded) {
			h.Errorf("got %v, want the deadline and the hold", err)
		}

		h.await()
		if err := h.registration.Drain(h.Context()); err != nil {
			h.Fatal(err)
		}
		if err := <-h.result; err == nil {
			h.Error("the instance is ready after its drain")
		}
	})
}
