package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// comparison has the results of all systems for all rows.
type comparison struct {
	systems []*system
	rows    []row
	results map[cell][]result // one for each sample, in the same order for all systems
	failed  map[cell]failures // of all samples
}

// cell has the names of a row and a system.
type cell struct{ row, system string }

// compare starts a new cluster of each system for each round of a group. After an error, it returns the results so far.
func compare(ctx context.Context, systems []*system, groups []group, rounds int) (*comparison, error) {
	c := &comparison{systems: systems, results: map[cell][]result{}, failed: map[cell]failures{}}
	for _, g := range groups {
		c.rows = append(c.rows, g.rows...)
		needed := slices.DeleteFunc(slices.Clone(systems), func(s *system) bool {
			return !slices.ContainsFunc(g.rows, s.supports)
		})
		for round := range rounds {
			if g.once && round > 0 {
				break
			}
			err := withClusters(ctx, needed, func(clusters []*cluster) error {
				for _, r := range g.rows {
					if err := c.measure(ctx, r, clusters, g.together); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				return c, err
			}
		}
	}
	return c, nil
}

// measure samples the clusters together, or one at a time in a random order. The speed of a shared machine can double
// within a minute, so only results that are close in time can be compared.
func (c *comparison) measure(ctx context.Context, r row, clusters []*cluster, together bool) error {
	began := time.Now()
	clusters = slices.DeleteFunc(slices.Clone(clusters), func(one *cluster) bool { return !one.supports(r) })
	for range r.samples {
		results := make([]result, len(clusters))
		sampling, ctx := errgroup.WithContext(ctx)
		if !together {
			sampling.SetLimit(1)
		}
		for _, n := range rand.Perm(len(clusters)) {
			sampling.Go(func() (err error) {
				results[n], err = takeSample(ctx, r, clusters[n])
				return err
			})
		}
		if err := sampling.Wait(); err != nil {
			return err
		}
		for n, result := range results {
			c.record(cell{r.name, clusters[n].name}, result)
		}
	}
	log.Printf("%s: %.1f s", r.name, time.Since(began).Seconds())
	return nil
}

func takeSample(ctx context.Context, r row, c *cluster) (result, error) {
	measured, err := r.measure(ctx, c)
	if err == nil { // What is left of the work must not slow the next system down.
		err = c.awaitIdle(ctx, 20*time.Millisecond)
	}
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return result{}, fmt.Errorf("%s, %s: %w", c.name, r.name, err)
	}
	return measured, nil
}

func (c *comparison) record(at cell, r result) {
	c.results[at] = append(c.results[at], r)
	r.add(c.failed[at])
	c.failed[at] = r.failures
}

// failures returns those of all rows and systems.
func (c *comparison) failures() (all failures) {
	for _, f := range c.failed {
		all.add(f)
	}
	return all
}

// values returns a figure of all samples that have it.
func (c *comparison) values(at cell, f figure) (values []float64) {
	for _, r := range c.results[at] {
		if v := f.of(r); v > 0 {
			values = append(values, v)
		}
	}
	return values
}

// median returns 0 if the figure was not measured.
func (c *comparison) median(at cell, f figure) float64 {
	if values := c.values(at, f); len(values) > 0 {
		return median(values)
	}
	return 0
}

// ratios divides a figure of one system by that of another, for each sample in which both have it.
func (c *comparison) ratios(row, dividend, divisor string, f figure) (ratios []float64) {
	a, b := c.results[cell{row, dividend}], c.results[cell{row, divisor}]
	for sample := range min(len(a), len(b)) {
		if x, y := f.of(a[sample]), f.of(b[sample]); x > 0 && y > 0 {
			ratios = append(ratios, x/y)
		}
	}
	return ratios
}

// p99 is taken over the operations of all samples, because one sample may have too few. It is 0 if there are none.
func (c *comparison) p99(at cell) float64 {
	var latencies []float64
	for _, r := range c.results[at] {
		latencies = append(latencies, r.latencies...)
	}
	return summarize(latencies, 0).p99
}
