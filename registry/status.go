package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Status is the health of an instance or of a check. It is empty if nothing was reported.
type Status string

// The statuses.
const (
	Healthy   Status = "healthy"
	Unhealthy Status = "unhealthy"
	Unknown   Status = "unknown"
	Warning   Status = "warning" // only for checks; the instance stays healthy
)

// updateStatus sets Status to the worst of what is known about the instance.
// A check without a result is unknown.
func (i *Instance) updateStatus() {
	i.Status = cmp.Or(i.Reported.Status, Healthy)
	if i.Expired || i.FailingHostCheck != "" {
		i.Status = Unhealthy
	}
	for n := range i.Checks {
		switch i.Checks[n].Status {
		case Unhealthy:
			i.Status = Unhealthy
		case Unknown, "":
			if i.Status != Unhealthy {
				i.Status = Unknown
			}
		}
	}
}

// Discoverable reports whether a plain discovery returns the instance: it is healthy and not in
// maintenance.
func (i *Instance) Discoverable() bool { return i.Status == Healthy && !i.Maintenance.Enabled }

// OnlyExpired reports whether the expired lease is the only reason why the instance is not
// discoverable.
func (i *Instance) OnlyExpired() bool {
	revived := *i
	revived.Expired = false
	revived.updateStatus()
	return i.Expired && revived.Discoverable()
}

// Preserved reports whether self-preservation keeps the instance in discovery; see
// [Check.Preserved].
func (i *Instance) Preserved() bool {
	return i.Discoverable() && slices.ContainsFunc(i.Checks, func(c Check) bool { return c.Preserved })
}

// Problem explains why an instance is not discoverable, in one line.
// It returns "" if the instance is discoverable.
func (i *Instance) Problem() string {
	withOutput := func(problem, output string) string {
		if output == "" {
			return problem
		}
		return fmt.Sprintf("%s: %q", problem, output)
	}
	switch {
	case i.Discoverable():
		return ""
	case i.Maintenance.Enabled:
		return withOutput("in maintenance", i.Maintenance.Reason)
	case i.Expired:
		return "its lease has expired"
	case i.FailingHostCheck != "":
		return fmt.Sprintf("check %q of its host does not pass", i.FailingHostCheck)
	case i.Reported.Status == Unhealthy:
		return withOutput("reported unhealthy", i.Reported.Output)
	}
	for _, c := range i.Checks {
		if c.Status == Unhealthy {
			return withOutput(fmt.Sprintf("check %q fails", c.Name), c.Explanation())
		}
	}
	return string(cmp.Or(i.Status, Unknown))
}

// Report is a statement about the health of an instance or of one of its checks.
type Report struct {
	Status Status `json:"status,omitempty" bexpr:"status"`
	Output string `json:"output,omitempty" bexpr:"output"`
}

// Normalize shortens the output to [MaxOutputBytes] and makes it valid UTF-8, so that no output
// makes a report invalid.
func (r Report) Normalize() Report {
	r.Output = truncate(strings.ToValidUTF8(r.Output, string(utf8.RuneError)), MaxOutputBytes)
	return r
}

// Validate checks a normalized report about the named check, or about the instance itself if check
// is empty. The error is an [InvalidError].
func (r Report) Validate(check string) error {
	statuses := []Status{Healthy, Unhealthy, Unknown}
	if check != "" {
		statuses = append(statuses, Warning)
	}
	if !slices.Contains(statuses, r.Status) {
		return invalid("status", "must be one of %q, not %q", statuses, r.Status)
	}
	return validateLength("output", r.Output, MaxOutputBytes)
}

// truncate shortens a string without cutting a character into pieces.
func truncate(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	return strings.Clone(strings.ToValidUTF8(text[:maxBytes], "")) // A slice would keep the whole string in memory.
}
