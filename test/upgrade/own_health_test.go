package upgrade

import (
	"fmt"
	"path/filepath"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// startUnhealthy registers an unhealthy instance with the new SDK at a node of either version. The instance must be
// healthy only after a report has also passed its ttl check.
func (u *upgrade) startUnhealthy(p *testcluster.Process) {
	u.Helper()
	c, err := client.New(client.Config{
		Addrs: []string{p.HTTP}, Token: u.newer.token, CAFile: filepath.Join(p.PKI, "ca.crt"),
	})
	must(u.T, err)
	defer c.Close()
	u.churned++
	i := registry.Instance{Service: fmt.Sprint("starting-", u.churned), Address: "127.0.0.1", Port: 3}
	wantTimesHealthy := func(want int) {
		u.Helper()
		var history api.TransitionList
		u.get("/v1/transitions?consistency=linearizable&service="+i.Service, &history)
		got := 0
		for _, transition := range history.Transitions {
			if transition.Instance.To == string(registry.Healthy) {
				got++
			}
		}
		if got != want || len(history.Transitions) == 0 {
			u.Errorf("at %s, the instance became healthy %d times, want %d: %+v", p.Name, got, want, history)
		}
	}

	r, err := c.Register(u.Context(), i, client.AsUnhealthy("no database"))
	must(u.T, err)
	i.Checks = []registry.Check{{Type: registry.CheckTTL, TTL: registry.Duration(client.DefaultTTL)}}
	_, err = c.Register(u.Context(), i)
	must(u.T, err)
	wantTimesHealthy(0)
	must(u.T, r.Report(u.Context(), registry.Healthy, ""))
	wantTimesHealthy(1)
	must(u.T, r.Close(u.Context()))
}
