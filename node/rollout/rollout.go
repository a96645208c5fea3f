// Package rollout moves the calls of a service to a new version in steps, and takes them back if
// the version fails more or is slower than the rest. It runs in the command line and not in the
// nodes. Its only state is the split in the policy of the service.
package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// Drain is how long a change of a policy waits for the confirmations of the callers.
	Drain = 5 * time.Second

	readInterval = callreport.MinReportInterval

	// maxUnhealthy is how long the new version may have no healthy instance.
	maxUnhealthy = 30 * time.Second
)

// Config describes a rollout.
type Config struct {
	Service, Version string

	Steps    []float64     // rising shares in percent, above 0 and below 100
	StepTime time.Duration // the shortest time of a step
	MinCalls int           // how many calls the version and the rest each need in a step
	MaxWait  time.Duration // after this time, a step that still waits ends with a rollback

	Timeout time.Duration     // of a request, and of the rollback after the context has ended
	Print   func(line string) // shows the progress
}

// DefaultConfig returns the default steps and times.
func DefaultConfig() Config {
	return Config{
		Steps:    []float64{5, 25, 50},
		StepTime: time.Minute,
		MinCalls: 200,
		MaxWait:  30 * time.Minute,
		Timeout:  30 * time.Second,
	}
}

var errSplitChanged = errors.New("somebody else has changed the split")

type rollout struct {
	Config
	client *apiclient.Client

	service   Service        // as it was last read or written
	attempted registry.Split // of a write whose outcome is unknown, or nil
}

// Run returns nil when the version has all calls. Otherwise the error says whether it was rolled
// back, and why. The end of ctx causes a rollback. If the version has a share already, Run
// continues from there.
func Run(ctx context.Context, client *apiclient.Client, config Config) (err error) {
	r := &rollout{Config: config, client: client}
	first, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if r.service, err = ReadService(first, client, r.Service); err != nil {
		return err
	}
	switch s := &r.service; {
	case len(s.Healthy) == 0:
		return fmt.Errorf("%w: no instance of %q is registered", registry.ErrServiceNotFound, r.Service)
	case s.Healthy[r.Version] > 0 && len(s.othersWithShare(r.Version)) == 0 &&
		(len(s.Healthy) == 1 || s.Policy.Split.Share(r.Version) > 0):
		return r.finish(ctx) // It has all calls already.
	}
	split, err := r.service.firstSplit(r.Version)
	if err != nil {
		return err
	}
	reason, err := r.runSteps(ctx, split)
	if reason == "" && err == nil {
		if err = r.finish(ctx); err == nil {
			return nil
		}
	}
	if err != nil && ctx.Err() == nil {
		return r.stopped(err)
	}
	return r.rollBack(ctx, split, cmp.Or(reason, "the command was interrupted"))
}

// runSteps returns why the version must go back, or "" if it has passed all steps.
func (r *rollout) runSteps(ctx context.Context, split registry.Split) (reason string, err error) {
	steps, present := r.Steps, r.service.Policy.Split[r.Version]
	if present > steps[len(steps)-1] {
		steps = []float64{present}
	}
	for n, share := range steps {
		if share < present {
			continue
		}
		step := fmt.Sprintf("step %d of %d, %g%%", n+1, len(steps), share)
		split[r.Version] = share
		if err := r.setSplit(ctx, split); err != nil {
			return "", err
		}
		r.printf("%s: started", step)
		if load := r.service.highestLoad(r.Version, share); load > 2 {
			r.printf("warning: at %g%%, some instances get %.1f times the average load; start more of their version",
				share, load)
		}
		if reason, err := r.observe(ctx, step); reason != "" || err != nil {
			return reason, err
		}
	}
	return "", nil
}

// observe compares the version with the rest until a step ends.
// It returns why the version must go back, or "".
func (r *rollout) observe(ctx context.Context, step string) (reason string, err error) {
	c, seen := comparison{minCalls: r.MinCalls}, counters{}
	var elapsed, unhealthy time.Duration // without the time in which the registry is down
	for concurrent.Sleep(ctx, readInterval) {
		err := r.withRegistry(ctx, func(ctx context.Context) error {
			response, err := apiclient.Do(ctx, r.client, apiclient.GetTryCounters(r.service.Policy))
			c.add(seen.newTries(r.Version, response.Body.Counters))
			return err
		})
		if err != nil {
			return "", err
		}
		elapsed += readInterval
		waiting := c.reasonToWait()
		if r.service.healthyRest(r.Version) == 0 {
			waiting = "the rest has no healthy instance"
		}
		if r.service.Healthy[r.Version] > 0 {
			unhealthy = 0
		} else {
			unhealthy, waiting = unhealthy+readInterval, "the version has no healthy instance"
		}
		reason := c.reasonToGoBack()
		line := fmt.Sprintf("%s, %s: %s has %s; the rest has %s",
			step, registry.Duration(elapsed), r.Version, &c.total.version, &c.total.rest)
		if waiting != "" && reason == "" {
			line += "; waiting: " + waiting
		}
		r.Print(line)
		switch {
		case reason != "":
			return reason, nil
		case unhealthy >= maxUnhealthy:
			return fmt.Sprintf("it has had no healthy instance for %s; the registered versions are %q",
				maxUnhealthy, slices.Sorted(maps.Keys(r.service.Healthy))), nil
		case waiting == "" && elapsed >= r.StepTime:
			return "", nil
		case waiting != "" && elapsed >= r.MaxWait:
			return fmt.Sprintf("the step has reached --max-wait of %s: %s", registry.Duration(r.MaxWait), waiting), nil
		}
	}
	return "", ctx.Err()
}

func (r *rollout) finish(ctx context.Context) error {
	if err := r.setSplit(ctx, r.service.lastSplit(r.Version)); err != nil {
		return err
	}
	r.printf("done: %s %s gets all calls; while the old instances run, 'muster split %[1]s --clear %[2]s=0' goes back",
		r.Service, r.Version)
	return nil
}

// rollBack gives the version a share of 0. It continues for a while after ctx has ended.
func (r *rollout) rollBack(ctx context.Context, split registry.Split, reason string) error {
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(r.Timeout+Drain, cancel) })()
	split[r.Version] = 0
	if err := r.setSplit(extended, split); err != nil {
		return fmt.Errorf("%s %s must go back: %s. The rollback has failed: %s. Run 'muster split %[1]s %[2]s=0'",
			r.Service, r.Version, reason, err.Error())
	}
	if r.service.healthyRest(r.Version) == 0 {
		r.printf("warning: %s still gets calls, because no version with a share has a healthy instance", r.Version)
	}
	return fmt.Errorf("%s %s was rolled back to 0%%: %s", r.Service, r.Version, reason)
}

func (r *rollout) stopped(err error) error {
	r.printf("the rollout has stopped without a rollback; 'muster split %s' shows the shares", r.Service)
	return err
}

// setSplit replaces the split, and keeps the other fields of the policy.
func (r *rollout) setSplit(ctx context.Context, split registry.Split) error {
	return r.withRegistry(ctx, func(ctx context.Context) error {
		next := r.service.Policy
		next.Split = split
		r.attempted = maps.Clone(split)
		response, err := apiclient.Do(ctx, r.client, apiclient.SetPolicy(next, Drain))
		if err != nil {
			return err
		}
		for _, version := range slices.Sorted(maps.Keys(r.service.Policy.Split)) {
			_, kept := split[version]
			if _, registered := r.service.Healthy[version]; !registered && !kept {
				r.printf("version %q has no instances, and is removed from the split", version)
			}
		}
		r.service.Policy = response.Body.Policy
		r.attempted = nil
		if drain := response.Body.DrainResult; drain != nil && len(drain.Unconfirmed) > 0 {
			r.printf("warning: the new shares are not confirmed by %s", strings.Join(drain.Unconfirmed, ", "))
		}
		return nil
	})
}

// withRegistry reads the service again, and calls f if the split is still that of this rollout.
// It repeats both while the registry is down.
func (r *rollout) withRegistry(ctx context.Context, f func(context.Context) error) error {
	try := func() error {
		ctx, cancel := context.WithTimeout(ctx, r.Timeout+Drain)
		defer cancel()
		now, err := ReadService(ctx, r.client, r.Service)
		if err != nil {
			return err
		}
		split := now.Policy.Split
		if !maps.Equal(split, r.service.Policy.Split) &&
			(r.attempted == nil || !maps.Equal(split, r.attempted)) {
			return fmt.Errorf("%w to %q; 'muster why %s' shows who", errSplitChanged, split, r.Service)
		}
		r.service = now
		return f(ctx)
	}
	for first := true; ; first = false {
		err := try()
		if err == nil || isPermanent(err) || !concurrent.Sleep(ctx, time.Second) {
			return err
		}
		if first {
			r.printf("waiting for the registry: %s", err)
		}
	}
}

func isPermanent(err error) bool {
	permanent := []error{
		errSplitChanged,
		api.ErrUnauthorized,
		api.ErrForbidden,
		registry.ErrInvalid,
		fault.ErrNodeTooOld,
	}
	return slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) })
}

func (r *rollout) printf(format string, args ...any) { r.Print(fmt.Sprintf(format, args...)) }
