package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

const (
	// minWatchInterval is the shortest time between the beginnings of two watches of a cluster.
	minWatchInterval = time.Second

	// maxNamedServices is how many services a watch names. With more, it watches all.
	maxNamedServices = 100
)

// view has the healthy instances of the chosen services in one cluster, at one index. It is
// immutable.
type view struct {
	clusterID string
	me        api.Me              // the view lacks the services that this token may not read
	services  map[string]*service // by name; only those with a healthy instance or a policy
}

type service struct {
	instances map[string]*registry.Instance // by ID
	policy    *registry.Policy              // can be nil
}

// instancesOf returns the instances of a service, sorted by ID.
func (v *view) instancesOf(name string) []*registry.Instance {
	s := v.services[name]
	if s == nil {
		return nil
	}
	byID := func(a, b *registry.Instance) int { return strings.Compare(a.ID, b.ID) }
	return slices.SortedFunc(maps.Values(s.instances), byID)
}

// require returns an error unless the token has a permission for all services that the patterns can
// match.
func (v *view) require(permission auth.Permission, patterns auth.Patterns) error {
	for _, pattern := range patterns {
		if err := v.me.Require(permission, pattern); err != nil {
			return err
		}
	}
	return nil
}

// result is what is known about a cluster.
type result struct {
	view *view // the last one; nil if the cluster was never read
	err  error // why there is no newer one
}

func (r result) hasArrived() bool { return r.view != nil || r.err != nil }

// watchRepeatedly keeps the newest result of a cluster in a channel with a buffer of one, until ctx
// ends. So a slow receiver skips views instead of falling behind.
//
// It never resumes a watch, but begins a new one every [registrar.ListInterval]. That repeats the
// complete list, as the other sources do. It also finds a connection that hangs, a node that has lost
// its leader, a token with other permissions, and a cluster that has returned to older data.
func watchRepeatedly(ctx context.Context, client *apiclient.Client, chosen auth.Patterns, newest chan result) {
	var last *view
	publish := func(v *view, err error) {
		last = v
		select {
		case <-newest:
		default:
		}
		newest <- result{view: v, err: err}
	}
	retries := registrar.NewBackoff()
	for ctx.Err() == nil {
		began := time.Now()
		interval := minWatchInterval
		err := watchOnce(ctx, client, chosen, registrar.ListInterval, func(v *view) { publish(v, nil) })
		if err != nil {
			publish(last, err)
		}
		// A cluster that is down is tried every second, because a failover may wait for its return.
		if code := api.ErrorCode(err); code == api.CodeRateLimited || code == api.CodeOverloaded {
			interval = max(interval, retries.Next())
		} else {
			retries.Reset()
		}
		concurrent.Sleep(ctx, time.Until(began.Add(interval)))
	}
}

// read returns the current view of a cluster.
func read(ctx context.Context, client *apiclient.Client, chosen auth.Patterns) (r result) {
	r.err = watchOnce(ctx, client, chosen, 0, func(v *view) { r.view = v })
	return r
}

// watchOnce calls changed with a view that has all acknowledged writes, and then after each change. It
// returns when the duration has passed since the first view, or when its node fails. It returns an
// error only if it has got no view.
func watchOnce(
	ctx context.Context, client *apiclient.Client, chosen auth.Patterns, duration time.Duration, changed func(*view),
) error {
	next, index, err := emptyView(ctx, client)
	if err != nil {
		return err
	}
	ctx, end := context.WithCancel(ctx)
	defer end()

	// The duration begins with the first view, which may be slow if it is large.
	timer := time.AfterFunc(math.MaxInt64, end)
	defer timer.Stop()
	hasView := false
	hasChanged := true // since the last view
	watcher := apiclient.Watcher{
		Client:  client,
		Request: watchRequest(next, chosen, index),
		At:      apiclient.Position{Cluster: next.clusterID},
		Prepare: func() error { return nil },
	}
	watcher.Handle = func(event api.Event) error {
		applies, err := next.apply(event, chosen)
		hasChanged = hasChanged || applies
		isComplete := event.ID != nil // Otherwise more events of the same index follow.
		if err != nil || !isComplete || !hasChanged {
			return err
		}
		if !hasView {
			timer.Reset(duration)
		}
		hasView = true
		hasChanged = false
		changed(next.clone())
		return nil
	}
	watcher.Interrupted = func(i apiclient.Interruption) error {
		if hasView || i.AllFailed || i.Permanent {
			return i.Err
		}
		clear(next.services) // The next node sends everything again.
		return nil
	}

	if err := watcher.Run(ctx); !hasView {
		return err
	}
	return nil
}

// emptyView returns a view without services, and the minimum index of its first events.
func emptyView(ctx context.Context, client *apiclient.Client) (_ *view, index uint64, _ error) {
	me, err := apiclient.Do(ctx, client, apiclient.GetMe())
	if err != nil {
		return nil, 0, err
	}
	// A watch can't be linearizable itself. This read has a small response with the current index.
	newest := apiclient.TransitionQuery{Limit: 1, Linearizable: true}
	current, err := apiclient.Do(ctx, client, apiclient.GetTransitions(newest))
	if err != nil {
		return nil, 0, err
	}
	return &view{clusterID: current.Cluster, me: me.Body, services: map[string]*service{}}, current.Body.Index, nil
}

func (v *view) clone() *view {
	return &view{clusterID: v.clusterID, me: v.me, services: maps.Clone(v.services)}
}

// watchRequest names the services if it can, so that the node sends no others. A watch takes no
// prefixes, and is refused as a whole if the token may not read one of its names.
func watchRequest(v *view, chosen auth.Patterns, minIndex uint64) apiclient.WatchRequest {
	request := apiclient.WatchRequest{
		Caller:   "muster-sync",
		Query:    apiclient.Query{Status: registry.Healthy},
		MinIndex: minIndex,
	}
	hasPrefix := slices.ContainsFunc(chosen, func(pattern string) bool { return strings.HasSuffix(pattern, "*") })
	mayNameAll := len(chosen) <= maxNamedServices && v.require(auth.Read, chosen) == nil
	if hasPrefix || !mayNameAll {
		request.All = true
	} else {
		request.Services = chosen
	}
	return request
}

// change has the fields of an [api.DiscoverResponse] and of an [api.Delta].
type change struct {
	api.Delta
	Instances []*registry.Instance `json:"instances"`
	Policy    *registry.Policy     `json:"policy"`
}

// apply adds an event to a view that is not complete yet, and reports whether the event concerns it.
// It replaces a service instead of changing it, because earlier views share it.
func (v *view) apply(event api.Event, chosen auth.Patterns) (bool, error) {
	if event.Event == api.EventReset {
		clear(v.services)
		return true, nil
	}
	if event.Event != api.EventSnapshot && event.Event != api.EventDelta {
		return false, nil
	}

	var c change
	if err := json.Unmarshal(event.Data, &c); err != nil {
		return false, fmt.Errorf("decode watch event: %w", err)
	}
	if !chosen.Match(c.Service) || c.Service == registry.HostService {
		return false, nil
	}
	next := &service{instances: map[string]*registry.Instance{}, policy: c.Policy}
	if old := v.services[c.Service]; old != nil && event.Event == api.EventDelta {
		maps.Copy(next.instances, old.instances)
		next.policy = old.policy
	}
	for _, id := range c.Removed {
		delete(next.instances, id)
	}
	for _, i := range slices.Concat(c.Instances, c.Upserted) {
		if i == nil {
			return false, errors.New("watch event contains a null instance")
		}
		next.instances[i.ID] = i
	}

	v.services[c.Service] = next
	if len(next.instances) == 0 && next.policy == nil {
		delete(v.services, c.Service)
	}
	return true, nil
}
