package cli

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/registry"
)

// CountOf returns "1 node" or "3 nodes".
func CountOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// AddressOf returns the address of an instance with its port.
func AddressOf(i *registry.Instance) string {
	return net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
}

// StatusOf returns the status of an instance, such as "healthy" or "healthy,maintenance".
func StatusOf(i *registry.Instance) string {
	if i.Maintenance.Enabled {
		return string(i.Status) + ",maintenance"
	}
	return string(i.Status)
}

// LocalTime formats a time in the local time zone, with the date unless it is today.
func LocalTime(t time.Time) string {
	t = t.Local()
	if t.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}

// SingleLine removes line breaks and control characters, because the text may be the output of a
// health check.
func SingleLine(text string) string {
	isSeparator := func(r rune) bool { return r == ' ' || !strconv.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(text, isSeparator), " ")
}

// JoinOr returns "a, b or c".
func JoinOr(words []string) string {
	last := len(words) - 1
	if last < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// FormatNumber rounds a positive number to an integer, or below 10 to two significant digits.
func FormatNumber(x float64) string {
	if x >= 10 {
		return strconv.FormatFloat(x, 'f', 0, 64)
	}
	return strconv.FormatFloat(x, 'g', 2, 64)
}

// ShowLatency formats a duration for a table. It returns "" for 0, which means that there is no
// value.
func ShowLatency(d registry.Duration) string {
	if d == 0 {
		return ""
	}
	return d.String()
}

// ShowRolloutState returns a state in words, such as "rolled back".
func ShowRolloutState(s registry.RolloutState) string { return strings.ReplaceAll(string(s), "_", " ") }

// ShowDrain describes the result of a drain, which may be nil.
func ShowDrain(result *api.DrainResult) string {
	if result == nil {
		return ""
	}
	watchers := result.Confirmed + len(result.Unconfirmed)
	summary := fmt.Sprintf("acknowledged by %d of %s", result.Confirmed, CountOf(watchers, "watcher"))
	switch {
	case watchers == 0:
		summary = "no watchers to wait for"
	case len(result.Unconfirmed) > 0:
		summary += "; not acknowledged by:"
	}
	text := strings.Join(append([]string{summary}, result.Unconfirmed...), "\n  ") + "\n"
	isNode := func(name string) bool { return strings.HasPrefix(name, drain.NodePrefix) }
	if slices.ContainsFunc(result.Unconfirmed, isNode) {
		text += "the nodes listed above are unreachable or have just started, " +
			"so their watchers were not counted\n"
	}
	return text
}
