package lb_test

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
)

func TestSlowStart(t *testing.T) {
	for _, strategy := range []string{"round-robin", "random", "weighted", "p2c", "least-connections", "adaptive"} {
		t.Run(strategy, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg := newRegistry(t, "a", "b", "c", "d")
				s := newBalancer(t, strategy, lb.Local(reg), lb.WithSlowStart(100*time.Second, 1)).Service("payments")
				acquire(t, s)
				register(t, reg, "new")
				synctest.Wait()
				for _, step := range []struct {
					wait   time.Duration
					factor float64
				}{{0, 0.1}, {5 * time.Second, 0.1}, {45 * time.Second, 0.5}, {40 * time.Second, 0.9}, {10 * time.Second, 1}} {
					time.Sleep(step.wait)
					synctest.Wait()
					if w := endpoints(s)["new"].Weight; math.Abs(w-100*step.factor) > 3 {
						t.Errorf("weight of the new instance is %v, want %v", w, 100*step.factor)
					}
					if w := endpoints(s)["a"].Weight; w != 100 {
						t.Errorf("weight of another instance is %v", w)
					}
					if strategy == "round-robin" || strategy == "random" || strategy == "weighted" {
						share := float64(countCalls(t, s, 20000)["new"]) / 20000
						if want := step.factor / (4 + step.factor); math.Abs(share-want) > 0.01 {
							t.Errorf("the new instance gets %.3f of the calls, want %.3f", share, want)
						}
					}
				}
			})
		})
	}
}
