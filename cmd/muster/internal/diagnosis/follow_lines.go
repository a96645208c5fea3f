package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
)

const (
	// maxOwnLines is how many services that change together each get a line with the node's message.
	maxOwnLines = 3

	// maxListed is how many subjects a line names.
	maxListed = 10
)

// lineKey is the same for the changes that can share a line.
type lineKey struct {
	noun, predicate string
	kind            api.HistoryKind
	alone           subject // only without a predicate
}

func lineOf(s subject, st state) lineKey {
	if st.predicate == "" {
		return lineKey{alone: s}
	}
	return lineKey{noun: s.noun, predicate: st.predicate, kind: st.kind}
}

// describeChanges returns the events for the changes of one poll, the oldest first.
func describeChanges(changes []change) (events []api.HistoryEvent) {
	slices.SortFunc(changes, func(a, b change) int {
		return cmp.Or(strings.Compare(a.service, b.service), strings.Compare(a.id, b.id))
	})
	lines := map[lineKey][]change{}
	for _, c := range changes {
		key := lineOf(c.subject, c.state)
		lines[key] = append(lines[key], c)
	}
	for key, together := range lines {
		if key.noun == nounInstance || len(together) > maxOwnLines {
			events = append(events, eventOf(together))
			continue
		}
		for alone := range slices.Chunk(together, 1) {
			events = append(events, eventOf(alone))
		}
	}
	slices.SortFunc(events, func(a, b api.HistoryEvent) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Message, b.Message))
	})
	return events
}

// eventOf describes sorted changes that have the same [lineKey].
func eventOf(changes []change) api.HistoryEvent {
	first := changes[0]
	e := api.HistoryEvent{
		Kind:        first.kind,
		Message:     first.message,
		Time:        slices.MinFunc(changes, func(a, b change) int { return a.began.Compare(b.began) }).began.UTC(),
		End:         time.Now().UTC(),
		Ongoing:     first.severity != fine,
		Transitions: []api.Transition{},
	}
	if !e.Ongoing {
		e.End = slices.MaxFunc(changes, func(a, b change) int { return a.seen.Compare(b.seen) }).seen.UTC()
	}
	if first.service == changes[len(changes)-1].service {
		e.Service = first.service
	}
	if len(changes) > 1 {
		e.Message = sharedMessage(changes, e.Service)
	}
	return e
}

// sharedMessage returns, for example, "12 instances at 10.0.0.3 are lost: cart/c3, shop/s3, ...".
// The service is empty unless all changes have it.
func sharedMessage(changes []change, service string) string {
	var names []string
	addresses := map[string]bool{}
	for _, c := range changes {
		name := strings.TrimSuffix(c.service+"/"+c.id, "/")
		names = append(names, strings.TrimPrefix(name, service+"/"))
		if c.address != "" {
			addresses[c.address] = true
		}
	}

	text := fmt.Sprintf("%d %ss", len(changes), changes[0].noun)
	if service != "" {
		text = service + ": " + text
	}
	if len(addresses) > 0 {
		text += " at " + shortList(slices.Sorted(maps.Keys(addresses)))
	}
	return fmt.Sprintf("%s %s: %s", text, changes[0].predicate, shortList(names))
}

func shortList(names []string) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}
