package callreport

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// Validate returns a [registry.InvalidError] if a report breaks a rule.
func Validate(reports []api.CallReport) error {
	if err := validateList("calls", reports, MaxReports, validateReport); err != nil {
		return err
	}
	return nil
}

func validateReport(r api.CallReport) *registry.InvalidError {
	period := time.Duration(r.Period)
	switch {
	case !registry.ValidName(r.From):
		return invalid("from", "%q is not a valid name", r.From)
	case !registry.ValidName(r.To):
		return invalid("to", "%q is not a valid name", r.To)
	case r.Identity != "" && registry.ValidateIdentity("", r.Identity) != nil:
		return invalid("identity", "%q is not a valid identity", r.Identity)
	case period < MinPeriod || period > Window:
		return invalid("period", "must be between %s and %s, not %s", MinPeriod, registry.Duration(Window), r.Period)
	case r.Count == 0 && !slices.ContainsFunc(r.Tries, isStalled), r.Count > maxCount:
		return invalid("count", "must be between 1 and %d, not %d", maxCount, r.Count)
	case r.Failed > r.Count:
		return invalid("failed", "must not exceed count (%d), got %d", r.Count, r.Failed)
	case r.Retries > maxCount:
		return invalid("retries", "must be at most %d, not %d", maxCount, r.Retries)
	}

	if err := validateList("latencies", r.Latencies, maxBuckets, validateBucket); err != nil {
		return err
	}
	if err := validateList("tries", r.Tries, MaxTryReports, validateTries); err != nil {
		return err
	}
	return validateList("instances", r.Instances, MaxInstances, validateInstance)
}

func isStalled(t api.TryReport) bool { return t.Stalled }

func validateBucket(b api.LatencyBucket) *registry.InvalidError {
	if b.UpTo <= 0 || b.Count > maxCount {
		return invalid("", "up_to must be positive and count must be at most %d", maxCount)
	}
	return nil
}

func validateTries(t api.TryReport) *registry.InvalidError {
	switch {
	case len(t.Version) > MaxText:
		return invalid("version", "must be at most %d bytes long, not %d", MaxText, len(t.Version))
	case !slices.Contains(api.Results, t.Result):
		return invalid("result", "must be one of %q, not %q", api.Results, t.Result)
	case t.Count == 0 || t.Count > maxCount:
		return invalid("count", "must be between 1 and %d, not %d", maxCount, t.Count)
	case t.Unkeyed > t.Count:
		return invalid("unkeyed", "must not exceed count (%d), got %d", t.Count, t.Unkeyed)
	}
	return validateList("latencies", t.Latencies, maxBuckets, validateBucket)
}

func validateInstance(i api.InstanceFailures) *registry.InvalidError {
	switch {
	case !registry.ValidName(i.ID):
		return invalid("id", "%q is not a valid name", i.ID)
	case i.Cause == "" || len(i.Cause) > MaxText:
		return invalid("cause", "must be 1 to %d bytes long, not %d", MaxText, len(i.Cause))
	case i.FailedTries > maxCount:
		return invalid("failed_tries", "must be at most %d, not %d", maxCount, i.FailedTries)
	case i.Successes > maxCount:
		return invalid("successes", "must be at most %d, not %d", maxCount, i.Successes)
	case i.SuccessesElsewhere > maxCount:
		return invalid("successes_elsewhere", "must be at most %d, not %d", maxCount, i.SuccessesElsewhere)
	case i.SuccessesAtOtherVersions > i.SuccessesElsewhere:
		return invalid("successes_at_other_versions", "must not exceed successes_elsewhere")
	}
	return nil
}

// ValidateListener returns a [registry.InvalidError] if a report breaks a rule.
// The report may be nil.
func ValidateListener(r *api.ListenerReport) error {
	if r == nil {
		return nil
	}
	if r.Period < 0 || time.Duration(r.Period) > api.CallerRetention {
		return invalid("listener.period", "must be at most %s", api.CallerRetention)
	}
	if err := validateList("listener.callers", r.Callers, api.MaxCallers, validateCaller); err != nil {
		return err
	}
	return nil
}

func validateCaller(c api.SeenCaller) *registry.InvalidError {
	onlyName := c.Address == "" && registry.ValidateIdentity("", c.Name) == nil
	onlyAddress := c.Name == "" && isIPWithoutZone(c.Address)
	if !onlyName && !onlyAddress {
		return invalid("", "must have either a valid name or a valid IP address, but not both")
	}
	if c.Age < 0 || time.Duration(c.Age) > api.CallerRetention {
		return invalid("", "age must be between 0 and %s", api.CallerRetention)
	}
	return nil
}

func isIPWithoutZone(address string) bool {
	ip, err := netip.ParseAddr(address)
	return err == nil && ip.Zone() == ""
}

// validateList checks the length of a list and its elements.
// The field of the error begins with the position of the element.
func validateList[T any](
	field string, list []T, limit int, validate func(T) *registry.InvalidError,
) *registry.InvalidError {
	if len(list) > limit {
		return invalid(field, "must have at most %d elements, not %d", limit, len(list))
	}
	for n, element := range list {
		if err := validate(element); err != nil {
			err.Field = strings.TrimSuffix(fmt.Sprintf("%s[%d].%s", field, n, err.Field), ".")
			return err
		}
	}
	return nil
}

func invalid(field, format string, args ...any) *registry.InvalidError {
	return &registry.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}
