package http

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/api"
)

// BenchmarkServiceMetrics scrapes 5,000 services that are all called.
func BenchmarkServiceMetrics(b *testing.B) {
	const services = 5000
	for _, failing := range []int{0, 10, services} {
		b.Run(fmt.Sprint("failing=", failing), func(b *testing.B) {
			f := newFixture(b)
			for n := range services {
				f.put(fmt.Sprint("service-", n), "a", minimalInstance)
			}
			for n := range services {
				service := fmt.Sprint("service-", n)
				if n < failing {
					f.reportCallsTo(service)
					continue
				}
				f.call("POST", api.PathHeartbeats, fmt.Sprintf(`{"calls": [{"from": "web", "to": %q, "period": "1m",
					"count": 600, "latencies": [{"up_to": "1s", "count": 600}],
					"tries": [{"result": "success", "count": 600}]}]}`, service)).wantStatus(200)
			}
			for b.Loop() {
				f.get(api.PathServiceMetrics).wantStatus(200)
			}
		})
	}
}
