package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"
)

// growthGroup has the loads of [measureGrowth] as short samples, so that two versions can be compared side by side.
func growthGroup(instances int, d time.Duration) group {
	const samples = 20
	heartbeat := func(ctx context.Context, node connection, _ int) error {
		i := instance{number: rand.IntN(instances)}
		// costs as much as the right one
		body := fmt.Sprintf(`{"instances":[{"service":%q,"id":%q,"digest":"%032d"}]}`, i.service(), i.id(), 0)
		return node.(musterConnection).expect(ctx, http.MethodPost, "/v1/heartbeats", body, `"renewed":1`)
	}
	discoverAmong := func(instances int) operation {
		return func(ctx context.Context, node connection, _ int) error {
			return checkDiscovery(ctx, node, instance{number: rand.IntN(instances)}.service(), local, serviceSize)
		}
	}
	write := func(ctx context.Context, node connection, _ int) error {
		return node.register(ctx, instance{number: rand.IntN(instances), version: rand.IntN(1e6), lease: true})
	}
	return group{rows: []row{
		{"fill", state, rate, samples, fillPart(instances, samples)},
		{"heartbeat with a digest", state, cpu, samples, atAllNodes(128, heartbeat, d)},
		{"discovery of one service", state, cpu, samples, atAllNodes(16, discoverAmong(serviceSize), d)},
		{
			"discovery of any service, mostly the first", state, cpu, samples,
			atAllNodes(16, discoverAmong(instances), d/2),
		},
		{"write", state, cpu, samples, atAllNodes(16, write, 2*d)},
	}}
}

// fillPart adds one of several equal parts of the instances.
func fillPart(instances, parts int) measurement {
	return func(ctx context.Context, c *cluster) (result, error) {
		g := growth{instances: c.used + instances/parts}
		err := g.fillWithBatches(ctx, c)
		if c.used == instances {
			err = cmp.Or(err, awaitCheckpoint(ctx, c))
		}
		return result{rate: float64(instances/parts) / g.fill.Seconds(), failures: g.failures}, err
	}
}
