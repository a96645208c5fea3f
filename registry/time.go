package registry

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// Duration is a [time.Duration] that is encoded in JSON as a string, such as "15s" or "1m30s".
type Duration time.Duration

// String formats d like [time.Duration.String], but omits trailing zero units: it returns "10m"
// rather than "10m0s".
func (d Duration) String() string {
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// MarshalJSON encodes d as a JSON string in the format of [Duration.String].
func (d Duration) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON decodes a JSON string in any format accepted by [time.ParseDuration]. Numbers other
// than 0 are rejected because they have no unit.
func (d *Duration) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil // like the standard types
	}
	if string(b) == "0" {
		*d = 0
		return nil
	}
	var s string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf(`invalid duration %s: must be a string with a unit, such as "15s"`, b)
	}
	parsed, err := time.ParseDuration(s)
	if err != nil {
		return fmt.Errorf(`invalid duration %q: must be a number with a unit, such as "15s" or "1m30s"`, s)
	}
	*d = Duration(parsed)
	return nil
}

// Time is a timestamp in milliseconds since the Unix epoch. It takes a third of the memory of a
// [time.Time]. The zero value means that the time is unset. In JSON, a Time is encoded as an RFC
// 3339 string. In a cluster, all timestamps come from the leader's clock.
type Time int64

// TimeOf converts a [time.Time] to a [Time]. The zero time converts to 0.
func TimeOf(t time.Time) Time {
	if t.IsZero() {
		return 0
	}
	return Time(t.UnixMilli())
}

// Time returns t as a [time.Time] in UTC, or the zero time if t is 0.
func (t Time) Time() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC()
}

// String returns t in RFC 3339 format.
func (t Time) String() string { return t.Time().Format(time.RFC3339Nano) }

// MarshalText returns the same text as [Time.String].
func (t Time) MarshalText() ([]byte, error) {
	return t.Time().AppendFormat(make([]byte, 0, 32), time.RFC3339Nano), nil
}

// UnmarshalJSON decodes an RFC 3339 string. A JSON null leaves t unchanged.
func (t *Time) UnmarshalJSON(b []byte) error {
	parsed := t.Time()
	if err := parsed.UnmarshalJSON(b); err != nil {
		return fmt.Errorf(`invalid time %s: must be an RFC 3339 timestamp such as "2026-09-21T02:50:00Z"`, b)
	}
	*t = TimeOf(parsed)
	return nil
}
