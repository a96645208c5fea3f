package grpcresolver

import (
	"errors"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/musterhq/muster/internal/testutil"
)

func TestClosedBalancerIsCollected(t *testing.T) {
	_, b := startBalancer(t, 1, balancerBuilder{}, "adaptive", nil)
	metrics := weak.Make(b.(*clientBalancer).metrics)
	b.Close()
	testutil.Eventually(t, 20*time.Second, func() error {
		runtime.GC()
		if metrics.Value() != nil {
			return errors.New("the metrics of the balancer are still referenced")
		}
		return nil
	})
}
