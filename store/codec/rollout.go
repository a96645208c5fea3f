package codec

import (
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/registry"
)

func rolloutFields(c *Coder, r *registry.Rollout) {
	String(c, 1, "version", &r.Version)
	String(c, 2, "state", &r.State)
	Percent(c, 3, "share", &r.Share)
	Number(c, 4, "since", &r.Since)
	Strings(c, 5, "replaced", &r.Replaced)
	Strings(c, 6, "replaced_earlier", &r.ReplacedEarlier)
	Strings(c, 7, "rejected", &r.Rejected)
	Number(c, 8, "id", &r.ID)
	RolloutSettings(c, 9, "settings", &r.RolloutSettings)
	Number(c, 10, "started_at", &r.StartedAt)
	Number(c, 12, "step", &r.Step)
	RolloutReason(c, 13, "reason", &r.Reason)
	RolloutFigures(c, 14, "canary", &r.Canary)
	RolloutFigures(c, 15, "rest", &r.Rest)
	Number(c, 16, "previous_id", &r.PreviousID)
	String(c, 17, "previous_state", &r.PreviousState)
}

// RolloutSettings describes a field with the settings of a rollout.
func RolloutSettings(c *Coder, number protowire.Number, name string, s *registry.RolloutSettings) {
	message(c, number, name, func() {
		List(c, 1, "steps", &s.Steps, func(share *float64) { Percent(c, 1, "share", share) })
		Number(c, 2, "step_time", &s.StepTime)
		Number(c, 3, "min_calls", &s.MinCalls)
		Number(c, 4, "max_wait", &s.MaxWait)
	})
}

// RolloutFigures describes a field with the figures of a group in a rollout.
func RolloutFigures(c *Coder, number protowire.Number, name string, f *registry.RolloutFigures) {
	message(c, number, name, func() {
		Number(c, 1, "calls", &f.Calls)
		Number(c, 2, "successful", &f.Successful)
		Number(c, 3, "failed", &f.Failed)
		Number(c, 4, "client_errors", &f.ClientErrors)
		Number(c, 5, "crashes", &f.Crashes)
		Number(c, 6, "median", &f.Median)
		Number(c, 7, "p90", &f.P90)
	})
}

// RolloutReason describes a field with the reason for the verdict of a rollout.
func RolloutReason(c *Coder, number protowire.Number, name string, r *registry.RolloutReason) {
	message(c, number, name, func() {
		String(c, 1, "code", &r.Code)
		RolloutFigures(c, 2, "canary", &r.Canary)
		RolloutFigures(c, 3, "rest", &r.Rest)
		Number(c, 4, "period", &r.Period)
	})
}

// Percent describes a field with a share in percent, which is stored in hundredths of a percent.
func Percent(c *Coder, number protowire.Number, name string, share *float64) {
	hundredths := int(math.Round(*share * 100))
	Number(c, number, name, &hundredths)
	if c.decoding {
		*share = float64(hundredths) / 100
	}
}
