package fsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// rolloutRestore carries automatic rollouts through a restore, so that it lifts no rejection.
//
// The live setting and records of a service win, because they are newer than the backup's. The
// backup adds its verdicts on other versions. A service without live records has been running
// without Muster's knowledge, as after the loss of all nodes. Its running versions are accepted
// unless the backup rejects them; see also [serviceRollouts.reasonToSkip].
type rolloutRestore struct {
	live *catalog.State
	at   registry.Revision

	// static has the versions of the backup's instances without a lease, by service. They count as
	// running, because they stay in discovery and never register again.
	static map[string]map[string]bool
}

func newRolloutRestore(live *catalog.State, at registry.Revision) *rolloutRestore {
	return &rolloutRestore{live: live, at: at, static: map[string]map[string]bool{}}
}

// addInstance must get all instances of the backup before the other methods are called.
func (r *rolloutRestore) addInstance(i *registry.Instance) {
	if i.Lease != nil || i.Version() == "" || sitecopy.Site(i.ID) != "" {
		return
	}
	if r.static[i.Service] == nil {
		r.static[strings.Clone(i.Service)] = map[string]bool{}
	}
	if !r.static[i.Service][i.Version()] {
		r.static[i.Service][strings.Clone(i.Version())] = true
	}
}

// ofBackup returns the records for a policy of the backup. A canary of the backup has none of its
// own, because its rollout has probably ended since.
func (r *rolloutRestore) ofBackup(p *registry.Policy) (verdicts registry.Rollouts) {
	if p.RolloutDuration() == 0 {
		return nil
	}
	live := r.live.Policy(p.Service).RolloutRecords()
	for _, saved := range lastRollouts(p.Rollouts) {
		if isValidVerdict(saved) && isNew(live, saved.Version) && isNew(verdicts, saved.Version) {
			saved.ID = r.at.Index // The backup may have the indexes of another cluster.
			verdicts = append(verdicts, saved)
		}
	}
	if len(live) > 0 {
		return verdicts
	}
	return r.acceptRunning(p.Service, verdicts)
}

func isValidVerdict(r registry.Rollout) bool {
	isVerdict := r.State.Accepted() || r.State == registry.RolloutRolledBack
	hasValidTimes := catalog.ValidateTime("", r.StartedAt) == nil && catalog.ValidateTime("", r.Since) == nil
	return isVerdict && hasValidTimes && r.Reason.Validate() == nil
}

func (r *rolloutRestore) acceptRunning(service string, verdicts registry.Rollouts) registry.Rollouts {
	running := slices.Concat(r.live.Versions(service).Running(), slices.Sorted(maps.Keys(r.static[service])))
	return acceptRunning(verdicts, running, r.at)
}

// keepLive adds the live settings and records to the restored policies.
func (r *rolloutRestore) keepLive(restored *catalog.Txn) error {
	for live := range r.live.Policies() {
		if live.RolloutDuration() == 0 {
			continue
		}
		next := copyOfPolicy(restored, live.Service, r.at.Index)
		next.AutoRollout = live.AutoRollout
		next.Rollouts = lastRollouts(append(next.Rollouts, live.Rollouts...))
		if len(live.Rollouts) == 0 {
			next.Rollouts = r.acceptRunning(live.Service, next.Rollouts)
		}
		next.Split = nil // A service can't have both.
		next.SplitSince = 0
		if err := restored.SetPolicy(r.at.Index, live.Service, next); err != nil {
			return err
		}
	}
	return nil
}

func lastRollouts(all registry.Rollouts) registry.Rollouts { return all[max(len(all)-maxRollouts, 0):] }
