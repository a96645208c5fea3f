package condition

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

func joinProblems(problems ...string) string {
	return strings.Join(slices.DeleteFunc(problems, func(p string) bool { return p == "" }), "; ")
}

// verb is a predicate for one instance and for several.
type verb struct{ one, many string }

func is(complement string) verb { return verb{one: "is " + complement, many: "are " + complement} }

// of returns "p1 is starting" or "2 instances are starting", or "" without instances.
func (v verb) of(instances []*registry.Instance) string {
	switch len(instances) {
	case 0:
		return ""
	case 1:
		return instances[0].ID + " " + v.one
	default:
		return humanize.Comma(int64(len(instances))) + " instances " + v.many
	}
}

// describe says what is wrong with the instances.
func (r *roster) describe(all sorted) []string {
	var problems []string
	if len(all.copies) > 0 {
		site := func(i *registry.Instance) string { return sitecopy.Site(i.ID) }
		problems = append(problems, "served from "+prose.List(distinct(all.copies, site)))
	}
	if r.onlyRejected {
		versions := prose.List(distinct(all.receiving, (*registry.Instance).Version))
		problems = append(problems, "all traffic is going to a rejected version: "+versions)
	}
	if r.lacksMTLS {
		lacks := verb{one: "has no identity", many: "have no identity"}
		problems = append(problems, "access rules are enforced, but "+lacks.of(all.withoutIdentity))
	}
	problems = append(problems, describeUnhealthy(all.unhealthy)...)
	problems = append(problems,
		is("unresponsive but kept in rotation").of(all.preserved),
		verb{one: "has an unknown status", many: "have an unknown status"}.of(all.unknown),
		is("starting").of(all.starting),
		verb{one: "has a rejected version and gets no traffic", many: "have a rejected version and get no traffic"}.
			of(all.spare))
	problems = slices.DeleteFunc(problems, func(p string) bool { return p == "" })

	if text := (verb{one: "in maintenance", many: "in maintenance"}).of(all.maintenance); text != "" {
		reasons := distinct(all.maintenance, func(i *registry.Instance) string { return i.Maintenance.Reason })
		hasOneReason := len(reasons) == 1 && reasons[0] != ""
		if hasOneReason && len(problems) == 0 {
			text += ": " + reasons[0]
		}
		problems = append(problems, text)
	}
	return problems
}

func distinct(instances []*registry.Instance, field func(*registry.Instance) string) []string {
	values := map[string]bool{}
	for _, i := range instances {
		values[field(i)] = true
	}
	return slices.Sorted(maps.Keys(values))
}

// describeUnhealthy groups instances by their failure.
func describeUnhealthy(unhealthy []*registry.Instance) (problems []string) {
	var failures []verb
	byFailure := map[verb][]*registry.Instance{}
	for _, i := range unhealthy {
		failure := failureOf(i)
		if byFailure[failure] == nil {
			failures = append(failures, failure)
		}
		byFailure[failure] = append(byFailure[failure], i)
	}
	for _, failure := range failures {
		problems = append(problems, failure.of(byFailure[failure])+placeOf(byFailure[failure]))
	}
	return problems
}

func failureOf(i *registry.Instance) verb {
	n := slices.IndexFunc(i.Checks, func(c registry.Check) bool { return c.Status == registry.Unhealthy })
	switch {
	case i.FailingHostCheck != "":
		return verb{one: "is on a host with a failing check", many: "are on hosts with a failing check"}
	case n < 0 && i.Expired:
		return is("not sending heartbeats")
	case n < 0:
		return is("reported as unhealthy")
	case i.Checks[n].Reason == registry.ReasonTimeout:
		return is("not responding")
	case i.Checks[n].Reason == registry.ReasonRefused:
		return is("refusing connections")
	default:
		return is("failing a health check")
	}
}

// placeOf returns " at ADDRESS" or " in ZONE" if all instances share it, unless the ID of the only
// one shows its address.
func placeOf(instances []*registry.Instance) string {
	addresses := distinct(instances, func(i *registry.Instance) string { return i.Address })
	zones := distinct(instances, func(i *registry.Instance) string { return i.Zone })
	switch {
	case len(instances) == 1 && showsAddress(instances[0]):
		return ""
	case len(addresses) == 1:
		return " at " + addresses[0]
	case len(zones) == 1 && zones[0] != "":
		return " in " + zones[0]
	default:
		return ""
	}
}

// showsAddress reports whether an ID such as web:10.0.0.7 has the address. That one lacks 10.0.0.70.
func showsAddress(i *registry.Instance) bool {
	words := func(text string) string {
		isSeparator := func(r rune) bool { return strings.ContainsRune(":-_/[]", r) }
		return " " + strings.Join(strings.FieldsFunc(text, isSeparator), " ") + " "
	}
	return strings.Contains(words(i.ID), words(i.Address))
}

// describe returns the message of a service whose condition is set.
func (s *service) describe() string {
	tries := s.describeFailedTries()
	var problems []string
	if s.callsFail() {
		text := api.Percent(s.FailedRatio) + " of calls failing"
		if s.reported != nil && s.Instances > 0 && len(tries) == 0 {
			text += prose.InParentheses(mainFailure(s.reported.Tries.Results))
		}
		problems = append(problems, text)
	}
	switch s.Cause {
	case api.CauseCrashed, api.CauseStartFailed, api.CauseRemoved, api.CauseCrashLoop:
		problems = append(problems, describeLoss(s.loss.Transition, s.Receiving == 0))
	case api.CauseRestored:
		problems = append(problems, "its instances were restored from a backup, and may not be running")
	case api.CauseNotRegistered:
		problems = append(problems, "no instances registered")
	case api.CauseNoHeartbeats:
		problems = append(problems, "only callers that already know the instances can reach them")
	default:
	}
	return strings.Join(slices.Concat(problems, tries, s.roster.problems), "; ")
}

// describeFailedTries describes the failing version, and the other failing instances by cause.
func (s *service) describeFailedTries() (problems []string) {
	if s.FailingVersion != "" {
		versions := s.reported.Tries.Versions
		fails := func(v api.VersionTries) bool { return v.Version == s.FailingVersion }
		v := versions[slices.IndexFunc(versions, fails)]
		problems = append(problems, fmt.Sprintf("version %s has a failure rate of %s per try%s",
			v.Version, api.Percent(v.FailedRatio), prose.InParentheses(mainFailure(v.Results))))
	}
	byCause := map[string][]string{}
	for _, i := range s.FailedTries {
		isNamed := s.FailingVersion != "" && s.registered.Get(i.ID).Version() == s.FailingVersion
		if i.Failing && !isNamed {
			byCause[i.Cause] = append(byCause[i.Cause], i.ID)
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		ids := slices.Sorted(slices.Values(byCause[cause]))
		problems = append(problems,
			fmt.Sprintf("%s %s failing with %s", prose.List(ids), english.PluralWord(len(ids), "is", "are"), cause))
	}
	return problems
}

var failureWords = map[api.Result]string{
	api.ResultServerError: "status 5xx",
	api.ResultOverloaded:  "status 429",
	api.ResultRefused:     "connection failed",
	api.ResultBroken:      "broken connection",
	api.ResultTimeout:     "timeout",
	api.ResultNoInstance:  "no instance available",
}

// mainFailure names the most frequent result of the failed tries, or returns "".
func mainFailure(results map[api.Result]uint64) string {
	var main api.Result
	for _, result := range api.Results {
		if result.Failed() && results[result] > results[main] {
			main = result
		}
	}
	return failureWords[main]
}

func describeLoss(t *history.Transition, wasLast bool) string {
	subject := t.ID
	if wasLast {
		subject = "its last instance, " + t.ID + ","
	}
	exit := t.Cause.Exit
	switch {
	case exit == nil && t.Cause.Check != "":
		return subject + " was removed because a health check had been failing for too long"
	case exit == nil:
		return subject + " was removed because it stopped sending heartbeats"
	}
	text := subject + " crashed"
	if t.Cause.Code == history.CauseStartFailed {
		text = t.ID + " crashed at startup"
	}
	if exit.Signal != "" {
		text += " with " + exit.Signal
	} else {
		text += fmt.Sprintf(" with status %d", exit.Status)
	}
	if exit.Count > 1 {
		text += fmt.Sprintf(", %s times in a row", humanize.Comma(int64(exit.Count)))
	}
	return text
}

func describeCauses(services []string) string {
	return "its own calls to " + prose.List(services) + " are failing"
}

func describeVictims(services []string) string {
	return "calls from " + prose.List(services) + " are failing"
}
