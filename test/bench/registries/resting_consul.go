package main

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// startConsulClient starts a client of Consul's API. A system without that API gets its own client.
func startConsulClient(ctx context.Context, c *cluster, i instance) (restingClient, error) {
	if !c.hasConsulAPI {
		return startOwnClient(ctx, c, i)
	}
	r := new(restingConsul)
	ctx, r.cancel = context.WithCancel(ctx)
	r.id = i.id()
	for _, conn := range []**httpConnection{&r.reports, &r.queries} {
		node, err := c.connect(c.hosts[i.number%len(c.hosts)])
		if err != nil {
			return nil, err
		}
		*conn = node.(musterConnection).httpConnection
		(*conn).transport.DialContext = dialerOf(i.number).DialContext
	}

	registration := fmt.Sprintf(`{"name":%q,%s,"check":{"ttl":%q,"status":"passing"}}`,
		i.service(), i.ownFields("meta"), restingTTL)
	if err := r.reports.expect(ctx, http.MethodPut, "/v1/agent/service/register", registration, ""); err != nil {
		return r, err
	}
	r.running.Go(func() { r.watchErr.Store(new(r.watch(ctx, i.service()))) })
	r.running.Go(func() { r.report(ctx) })
	return r, nil
}

// restingConsul passes a TTL check, and keeps a blocking query open.
type restingConsul struct {
	restingState
	id               string
	reports, queries *httpConnection
	cancel           context.CancelFunc
}

func (r *restingConsul) report(ctx context.Context) {
	for ticks := time.Tick(renewalInterval); ctx.Err() == nil; {
		if r.reports.expect(ctx, http.MethodPut, "/v1/agent/check/pass/service:"+r.id, "", "") == nil {
			r.renewed.Store(time.Now().UnixNano())
		}
		select {
		case <-ticks:
		case <-ctx.Done():
		}
	}
}

func (r *restingConsul) watch(ctx context.Context, service string) error {
	for index := "0"; ; {
		_, header, err := r.queries.call(ctx, http.MethodGet, "/v1/health/service/"+service+"?index="+index, "")
		if err != nil {
			return err
		}
		index = header.Get("X-Consul-Index")
	}
}

func (r *restingConsul) close() {
	r.cancel()
	r.running.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), restingTTL)
	defer cancel()
	_ = r.reports.expect(ctx, http.MethodPut, "/v1/agent/service/deregister/"+r.id, "", "")
	r.reports.close()
	r.queries.close()
}
