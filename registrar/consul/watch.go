package consul

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar/remote"
)

const (
	indexHeader = "X-Consul-Index"

	// blockingTime is how long Consul holds a query. Load balancers often allow 30 s.
	blockingTime = 20 * time.Second

	// queryPause limits the rate of blocking queries while Consul changes all the time.
	queryPause = 200 * time.Millisecond
)

// Watch implements [remote.Registry] with two blocking queries, however many services there are.
// One returns when an instance changes, the other when a check becomes critical or recovers.
func (d *Datacenter) Watch(ctx context.Context, changed func()) error {
	queries, ctx := errgroup.WithContext(ctx)
	for _, path := range []string{"/v1/catalog/services", "/v1/health/state/critical"} {
		queries.Go(func() error { return d.watchPath(ctx, path, changed) })
	}
	return queries.Wait()
}

func (d *Datacenter) watchPath(ctx context.Context, path string, changed func()) error {
	var index uint64
	for {
		next, err := d.awaitChange(ctx, path, index)
		if err != nil {
			return err
		}
		if next != index { // After a restore, the index may also be lower.
			changed()
		}
		index = next
		if !concurrent.Sleep(ctx, queryPause) {
			return nil
		}
	}
}

// awaitChange sends a blocking query, and returns the index of its response.
func (d *Datacenter) awaitChange(ctx context.Context, path string, index uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, blockingTime+remote.RequestTimeout)
	defer cancel()
	response, err := d.Client.Open(ctx, fmt.Sprintf("%s?index=%d&wait=%s", path, index, blockingTime))
	if err != nil {
		return 0, err
	}
	defer func() { _ = response.Body.Close() }()
	_, _ = io.Copy(io.Discard, response.Body) // This only lets the next request use the connection.

	next, err := strconv.ParseUint(response.Header.Get(indexHeader), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("response to %s has a missing or invalid %s header", path, indexHeader)
	}
	return max(next, 1), nil // A query with the index 0 does not block.
}
