package timeline

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// message describes one record. Unless it is about the cluster, it begins with the service.
func message(r history.Record) string {
	switch r := r.(type) {
	case *history.Transition:
		return transitionMessage(r)
	case *history.PolicyChange:
		return policyMessage(r)
	case *history.RolloutChange:
		return rolloutMessage(r)
	case *history.IncidentChange:
		return r.Service + ": " + describeIncidents(&r.Incident)
	case *history.Failover:
		return failoverMessage(r)
	case *history.ClusterChange:
		return clusterMessage(r)
	default:
		return ""
	}
}

// subjectOf returns "payments 2.4", or "payments" without a version.
func subjectOf(service, version string) string { return joined(service, " ", version) }

// failoverMessage returns, for example, "payments failed over and was served from west for 3
// minutes".
func failoverMessage(f *history.Failover) string {
	text := f.Service
	if !f.RemoteOnly {
		text += " failed over and"
	}
	switch sites := prose.List(f.Sites); {
	case !f.Ended:
		return text + " is served from " + sites
	case f.Begin == 0 && !f.RemoteOnly:
		return f.Service + " is no longer failing over to " + sites
	case f.Begin == 0:
		return f.Service + " is no longer served from " + sites
	default:
		return text + " was served from " + sites + " for " + formatDuration(time.Duration(f.Time-f.Begin))
	}
}

func clusterMessage(c *history.ClusterChange) string {
	if c.Action == history.ActionRestored {
		return "the registry was restored from a backup"
	}
	text := joined("Muster", " ", c.Start.Version) + " started on " + c.Start.Node
	if c.Start.AfterCrash {
		text += " after a crash"
	}
	return text
}

func policyMessage(p *history.PolicyChange) string {
	switch {
	case p.Deleted:
		return p.Service + ": the policy was deleted"
	case len(p.Changes) == 0:
		return p.Service + ": the policy was saved with no changes"
	}
	var parts []string
	for _, change := range p.Changes {
		parts = append(parts, describePolicyChange(change))
	}
	return p.Service + ": " + strings.Join(parts, "; ")
}

func describePolicyChange(c history.FieldChange) string {
	switch {
	case c.Field == history.FieldMore:
		return fmt.Sprintf("%v more settings changed", c.New)
	case c.Field == history.FieldRoutes:
		return "the routes changed"
	case c.Field == history.FieldEnforce && c.New == true:
		return "access enforcement was enabled"
	case c.Field == history.FieldEnforce:
		return "access enforcement was disabled"
	case c.Field == history.FieldAllow && c.New != nil:
		return c.Key + " was added to the allowed callers"
	case c.Field == history.FieldAllow:
		return c.Key + " was removed from the allowed callers"
	case c.Field == history.FieldAutoRollout && c.New == nil:
		return "automatic rollouts were disabled"
	case c.Field == history.FieldAutoRollout && c.Old == nil:
		return "automatic rollouts were enabled (" + formatValue(c.New) + " per rollout)"
	case c.New == nil:
		return fmt.Sprintf("the %s was removed", fieldLabel(c))
	case c.Old == nil:
		return fmt.Sprintf("the %s was set to %s", fieldLabel(c), formatValue(c.New))
	default:
		return fmt.Sprintf("the %s changed from %s to %s", fieldLabel(c), formatValue(c.Old), formatValue(c.New))
	}
}

// describeChanges returns, for example, "the port from 80 to 81 and the checks".
func describeChanges(changes []history.FieldChange) string {
	var parts []string
	for _, c := range changes {
		part := "the " + fieldLabel(c)
		switch {
		case c.Field == history.FieldMore:
			part = fmt.Sprintf("%v more", c.New)
		case c.Field == history.FieldTags && c.New != nil:
			part += " (added)"
		case c.Field == history.FieldTags:
			part += " (removed)"
		case c.Old != nil:
			part += " from " + formatValue(c.Old) + " to " + formatValue(c.New)
		case c.New != nil:
			part += " to " + formatValue(c.New)
		}
		parts = append(parts, part)
	}
	return english.WordSeries(parts, "and")
}

// fieldNames has the labels that differ from the path of their field.
var fieldNames = map[history.Field]string{
	history.FieldTTL:             "lease TTL",
	history.FieldDeregisterAfter: "lease's deregister_after",
	history.FieldTags:            "tag",
	history.FieldStickyHeader:    "sticky header",
	history.FieldStickyCookie:    "sticky cookie",
	history.FieldPinHeader:       "pin header",
	history.FieldTryTimeout:      "per-try timeout",
	history.FieldAutoRollout:     "rollout duration",
	history.FieldRetries:         "number of retries",
	history.FieldSplit:           "traffic share for version",
}

func fieldLabel(c history.FieldChange) string {
	switch {
	case c.IsVersion():
		return "version"
	case c.Field == history.FieldSplit && c.Key == "":
		return "traffic share for unversioned instances"
	default:
		return joined(cmp.Or(fieldNames[c.Field], string(c.Field)), " ", c.Key)
	}
}

func formatValue(value any) string {
	switch value := value.(type) {
	case nil:
		return "none"
	case string:
		return cmp.Or(value, `""`)
	case float64:
		return fmt.Sprintf("%g%%", value)
	default:
		return fmt.Sprint(value)
	}
}

// defaultOperator is the name that the certificate of an operator has unless somebody chose
// another.
const defaultOperator = "operator"

// clientName returns a short name such as "token ci", "operator anna" or "anna@laptop", or "" for
// nil. In a secure cluster, it uses only the authenticated name, because a user agent can be
// forged.
func clientName(c *codec.Client) string {
	switch {
	case c == nil:
		return ""
	case c.TokenID != "":
		return "token " + c.Name
	case c.Name == defaultOperator:
		return "operator"
	case c.Name != "":
		return "operator " + c.Name
	}

	// The SDK and the command line send the user agent "application (user@host)".
	_, comment, _ := strings.Cut(c.UserAgent, "(")
	comment, _, _ = strings.Cut(comment, ")")
	if strings.Contains(comment, "@") {
		return comment
	}
	return c.Address
}
