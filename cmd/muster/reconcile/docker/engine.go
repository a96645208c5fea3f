// Package docker lists the containers of Docker or podman that have the label muster.service, as a source for package reconcile.
package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/cmd/muster/reconcile"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// listInterval is how often the containers are listed without an event. Engines lose events.
	listInterval = 30 * time.Second

	// RetryDelay is the delay after a request to the engine has failed.
	RetryDelay = time.Second

	// eventDelay is how long events are collected for one list. A start causes several, and some arrive before their change is visible.
	eventDelay = 100 * time.Millisecond

	// requestTimeout limits a request to the engine. inspectTimeout is shorter, because a container that hangs delays the whole list.
	requestTimeout = 10 * time.Second
	inspectTimeout = 3 * time.Second

	parallelInspections = 8

	// stopMargin is how long after its stop timeout a container counts as stopping. If it still runs then, it has ignored the signal.
	stopMargin = time.Minute
)

// Engine reads the containers of one engine. It is not safe for concurrent use.
type Engine struct {
	Client  *client.Client
	Name    string // of the engine's host; see [Engine.ReadName]
	Address string // at which callers reach the host

	containers map[string]*tracked // by ID
}

// tracked is a container with the label of a service.
type tracked struct {
	name, service string
	details       container.InspectResponse // from the last inspection that has succeeded
	err           error                     // of the last inspection
	stoppingUntil time.Time                 // zero unless the container has got its stop signal
}

// FromEnvironment returns the engine that DOCKER_HOST names. It does not connect yet. The caller must close its client.
func FromEnvironment() (*Engine, error) {
	c, err := client.New(client.FromEnv)
	if err == nil && strings.HasPrefix(c.DaemonHost(), "ssh:") {
		err = errors.New("ssh is not supported: run the sync on the host of the engine")
	}
	if err != nil {
		return nil, fmt.Errorf("DOCKER_HOST or DOCKER_CERT_PATH: %w", err)
	}
	return &Engine{Client: c}, nil
}

// ReadName asks the engine for the name of its host, unless Name is set.
func (e *Engine) ReadName(ctx context.Context) error {
	if e.Name != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	result, err := e.Client.Info(ctx, client.InfoOptions{})
	if err != nil {
		return fmt.Errorf("%w; for podman or another socket, set DOCKER_HOST", err)
	}
	e.Name = result.Info.Name
	return nil
}

// Owner returns the owner of the instances. It has the address, because cloned machines often have the same name.
func (e *Engine) Owner() string { return "docker:" + e.Name + "@" + e.Address }

// Follow is a [reconcile.Source].
func (e *Engine) Follow(ctx context.Context, update func([]reconcile.Entry, error)) {
	for {
		e.followEvents(ctx, update)
		if !concurrent.Sleep(ctx, RetryDelay) {
			return
		}
	}
}

// followEvents lists the containers at least once, and again after each event, until the stream of events or a list fails.
func (e *Engine) followEvents(ctx context.Context, update func([]reconcile.Entry, error)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	filters := client.Filters{}.Add("type", string(events.ContainerEventType), string(events.NetworkEventType))
	stream := e.Client.Events(ctx, client.EventsListOptions{Filters: filters})
	for {
		entries, err := e.List(ctx)
		if ctx.Err() != nil {
			return
		}
		update(entries, err)
		interval := listInterval
		if slices.ContainsFunc(entries, func(e reconcile.Entry) bool { return errors.Is(e.Err, reconcile.ErrUnreadable) }) {
			interval = RetryDelay
		}
		if err != nil || !e.awaitChange(ctx, stream, interval, update) {
			return
		}
	}
}

// awaitChange waits until the next list is due. It returns false if the stream has ended.
//
// podman sends an event for each run of a health check. So such an event leads only to the inspection of its container.
func (e *Engine) awaitChange(ctx context.Context, stream client.EventsResult, limit time.Duration, update func([]reconcile.Entry, error)) bool {
	listDue := time.After(limit)
	var collected <-chan time.Time
	checked, changed := map[string]*tracked{}, false
	for {
		select {
		case event := <-stream.Messages:
			switch c := e.containers[event.Actor.ID]; {
			case strings.HasPrefix(string(event.Action), "exec"): // Health checks cause these too.
				continue
			case !strings.HasPrefix(string(event.Action), string(events.ActionHealthStatus)):
				changed = true
				if c != nil {
					c.noteStop(event)
				}
			case c != nil:
				checked[event.Actor.ID] = c
			}
			if collected == nil {
				collected = time.After(eventDelay)
			}
		case <-collected:
			if changed || e.inspect(ctx, checked) != nil {
				return true
			}
			update(e.entries(), nil)
			checked, collected = map[string]*tracked{}, nil
		case <-listDue:
			return true
		case <-stream.Err:
			return false
		}
	}
}

// List returns an entry for each container that runs or is paused.
func (e *Engine) List(ctx context.Context) ([]reconcile.Entry, error) {
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// Without All, podman leaves out paused containers.
	list, err := e.Client.ContainerList(listing, client.ContainerListOptions{All: true, Filters: client.Filters{}.Add("label", serviceLabel)})
	if err != nil {
		return nil, err
	}
	containers := map[string]*tracked{}
	for _, s := range list.Items {
		service, labelled := s.Labels[serviceLabel]
		runs := s.State == container.StateRunning || s.State == container.StatePaused
		if labelled && runs && !strings.EqualFold(s.Labels[oneOffLabel], "true") {
			c := cmp.Or(e.containers[s.ID], new(tracked))
			c.name, c.service = nameOf(s), service
			containers[s.ID] = c
		}
	}
	e.containers = containers
	_ = e.inspect(ctx, containers) // The entries have the errors.
	return e.entries(), nil
}

// nameOf returns the name of a container. Its links have names too, such as /shop/db.
func nameOf(s container.Summary) string {
	for _, name := range s.Names {
		if name = strings.TrimPrefix(name, "/"); !strings.Contains(name, "/") {
			return name
		}
	}
	return s.ID
}

// inspect reads the details of all given containers, and returns the first error. The list of podman has no health.
func (e *Engine) inspect(ctx context.Context, containers map[string]*tracked) error {
	var inspections errgroup.Group
	inspections.SetLimit(parallelInspections)
	for id, c := range containers {
		inspections.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
			defer cancel()
			result, err := e.Client.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
			if c.err = err; err == nil {
				c.setDetails(result.Container)
			}
			return err
		})
	}
	return inspections.Wait()
}

func (c *tracked) setDetails(d container.InspectResponse) {
	d.State, d.Config = cmp.Or(d.State, new(container.State)), cmp.Or(d.Config, new(container.Config))
	d.HostConfig, d.NetworkSettings = cmp.Or(d.HostConfig, new(container.HostConfig)), cmp.Or(d.NetworkSettings, new(container.NetworkSettings))
	if old := c.details.State; old != nil && old.StartedAt != d.State.StartedAt {
		c.stoppingUntil = time.Time{}
	}
	c.details = d
}

func (e *Engine) entries() (entries []reconcile.Entry) {
	for _, id := range slices.Sorted(maps.Keys(e.containers)) {
		c := e.containers[id]
		entry := reconcile.Entry{
			Origin:   "container " + c.name,
			Instance: registry.Instance{Service: registry.FoldName(c.service), ID: e.instanceID(c.name)},
		}
		switch state := c.details.State; {
		case errdefs.IsNotFound(c.err), time.Now().Before(c.stoppingUntil):
			continue
		case c.err != nil:
			entry.Err = fmt.Errorf("%w: %w", reconcile.ErrUnreadable, c.err)
		case !state.Running && !state.Paused, state.Restarting:
			continue
		default:
			entry.Health = healthOf(state)
			entry.Instance, entry.Err = e.instanceOf(c.name, c.details)
		}
		entries = append(entries, entry)
	}
	return entries
}

// noteStop records that a container has got its stop signal, because Docker lists it as running until it exits. Other signals, such as SIGHUP
// for a reload, do not count.
func (c *tracked) noteStop(event events.Message) {
	switch config := c.details.Config; {
	case event.Action == events.ActionStart:
		c.stoppingUntil = time.Time{}
	case event.Action != events.ActionKill || config == nil:
	case signalName(event.Actor.Attributes["signal"]) == signalName(cmp.Or(config.StopSignal, "SIGTERM")):
		timeout := time.Duration(*cmp.Or(config.StopTimeout, new(0))) * time.Second
		c.stoppingUntil = time.Now().Add(timeout + stopMargin)
	}
}

// signalName returns TERM for 15, SIGTERM and term.
func signalName(signal string) string {
	if number, err := strconv.Atoi(signal); err == nil {
		signal = cmp.Or(unix.SignalName(unix.Signal(number)), signal)
	}
	return strings.TrimPrefix(strings.ToUpper(signal), "SIG")
}
