package main

import (
	"context"
	"log"
	"slices"
	"time"
)

// comparison has the results of all systems for all rows.
type comparison struct {
	systems []*system
	rows    []row
	results map[cell][]result // one for each round
	failed  map[cell]failures // of all rounds
}

// cell has the names of a row and a system.
type cell struct{ row, system string }

// compare runs one cluster at a time, because an idle cluster needs the processor too. Each round begins with another system.
func compare(ctx context.Context, systems []*system, groups []group, rounds int) *comparison {
	c := &comparison{systems: systems, results: map[cell][]result{}, failed: map[cell]failures{}}
	for _, g := range groups {
		c.rows = append(c.rows, g.rows...)
		for round := range rounds {
			if g.once && round > 0 {
				break
			}
			for n := range systems {
				c.measure(ctx, systems[(round+n)%len(systems)], g.rows)
			}
		}
	}
	return c
}

// measure continues with a new cluster after a row has failed.
func (c *comparison) measure(ctx context.Context, s *system, rows []row) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return s.lacks[r.needs] != "" })
	for len(rows) > 0 && ctx.Err() == nil {
		err := withCluster(ctx, s, func(nodes *cluster) error {
			for ; len(rows) > 0; rows = rows[1:] {
				began := time.Now()
				r, err := rows[0].measure(ctx, nodes)
				if err != nil {
					return err
				}
				c.record(cell{rows[0].name, s.name}, r)
				log.Printf("%-8s %-42s %12s  %d errors  (%.1f s)",
					s.name, rows[0].name, rows[0].figure.format(rows[0].figure.of(r)), r.count, time.Since(began).Seconds())
			}
			return nil
		})
		if err != nil {
			log.Printf("%-8s %s: %v", s.name, rows[0].name, err)
			c.record(cell{rows[0].name, s.name}, result{failures: failures{1, err}})
			rows = rows[1:]
		}
	}
}

func (c *comparison) record(at cell, r result) {
	c.results[at] = append(c.results[at], r)
	r.add(c.failed[at])
	c.failed[at] = r.failures
}

// values returns a figure of all rounds that have it.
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
