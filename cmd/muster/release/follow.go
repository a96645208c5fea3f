package release

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	pollInterval = time.Second
	pollTimeout  = 10 * time.Second
)

// Follow calls show with the progress of a rollout until it has ended, and returns its last known
// record. While the cluster is down, it waits for at most the rollout's MaxWait.
func Follow(
	ctx context.Context, client *apiclient.Client, r api.Rollout, show func(api.Rollout),
) (api.Rollout, error) {
	lastResponse := time.Now()
	show(r)
	for r.State.Active() {
		if !concurrent.Sleep(ctx, pollInterval) {
			return r, ctx.Err()
		}
		latest, err := readRollout(ctx, client, r.Service)
		if err != nil {
			isFinal := apiclient.IsCredentialError(err) || errors.Is(err, registry.ErrRolloutNotFound)
			isOverdue := time.Since(lastResponse) > time.Duration(r.MaxWait)
			if isFinal || isOverdue || ctx.Err() != nil {
				return r, err
			}
			r.WaitingFor = "the cluster, which does not respond or has no leader"
			show(r)
			continue
		}
		if latest.ID != r.ID {
			return verdictBefore(latest, r)
		}
		lastResponse = time.Now()
		r = latest
		show(r)
	}
	return r, nil
}

func readRollout(ctx context.Context, client *apiclient.Client, service string) (api.Rollout, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	response, err := apiclient.Do(ctx, client, apiclient.GetRollout(service))
	return response.Body, err
}

// verdictBefore returns the verdict of a rollout whose record the latest one has replaced.
func verdictBefore(latest, r api.Rollout) (api.Rollout, error) {
	text := fmt.Sprintf("the rollout of %s has begun since; see 'muster why %s'", latest.Version, r.Service)
	if latest.PreviousID != r.ID {
		return r, errors.New(text)
	}
	r.State = latest.PreviousState
	r.Message = text
	r.WaitingFor = ""
	return r, nil
}
