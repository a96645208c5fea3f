//go:build !race

package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// inventedPast is a real node behind a proxy that invents its history, because a test can't wait for a week.
type inventedPast struct {
	url      string
	history  atomic.Pointer[api.HistoryEventList] // nil makes the requests fail
	requests atomic.Int32
}

func startInventedPast(t *testing.T, history *api.HistoryEventList) *inventedPast {
	t.Helper()
	node := startNode(t)
	for _, name := range []string{"ledger", "orders", "payments", "search"} {
		register(t, node, instances(name, 3)...)
		reportSteadyCalls(t, node, "web", name, 5*time.Minute, 20, 0)
	}
	past := &inventedPast{}
	past.history.Store(history)
	past.url = intercept(t, node, "/v1/history", past.serveHistory)
	return past
}

func (p *inventedPast) serveHistory(w http.ResponseWriter, r *http.Request, _ http.Handler) {
	p.requests.Add(1)
	history := p.history.Load()
	since, err := time.ParseDuration(r.FormValue("since"))
	if err != nil || history == nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	response := *history
	response.Events = []api.HistoryEvent{}
	for _, event := range history.Events {
		if time.Since(event.End) < since {
			response.Events = append(response.Events, event)
		}
	}
	if since != 24*time.Hour {
		response.Summary = "the summary of another period"
	}
	if err := json.NewEncoder(w).Encode(response); err != nil {
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func inventEvent(ago time.Duration, kind api.HistoryKind, service, rest string) api.HistoryEvent {
	begin := time.Now().Add(-ago)
	transition := api.Transition{
		Kind: api.TransitionInstance, Service: service, Index: uint64(begin.Unix()), Time: begin,
		Instance: &api.InstanceChange{ID: "p2", From: "healthy", To: "absent"},
	}
	return api.HistoryEvent{
		Kind: kind, Service: service, Message: service + rest, Time: begin, End: begin,
		Transitions: []api.Transition{transition},
	}
}

// badNightAndBusyMorning has 50 routine changes in the last hour, and 20 releases before them.
func badNightAndBusyMorning() *api.HistoryEventList {
	var morning []api.HistoryEvent
	for n := range 50 {
		ago := time.Duration(n+1) * time.Minute
		morning = append(morning, inventEvent(ago, api.KindChange, "search", fmt.Sprintf(" 1.7: s%d started", n)))
	}
	for n := range 20 {
		ago := time.Duration(70+10*n) * time.Minute
		text := fmt.Sprintf(" 3.%d was promoted", 20-n)
		morning = append(morning, inventEvent(ago, api.KindRelease, "orders", text))
	}
	incident := inventEvent(11*time.Hour, api.KindIncident, "payments",
		": 24% of calls failed for 90 minutes (583 failures), mostly with status 5xx")
	incident.End = incident.Time.Add(90 * time.Minute)
	earlier := []api.HistoryEvent{
		inventEvent(9*time.Hour, api.KindRollback, "payments", " 2.4 rolled back: 24 of 30 calls failed"),
		incident,
		inventEvent(15*time.Hour, api.KindCrash, "payments", " 2.3: p2 crashed with SIGKILL"),
		inventEvent(80*time.Hour, api.KindUnhealthy, "ledger", ": <img src=x> became unhealthy"),
	}
	return &api.HistoryEventList{
		Summary: "1 incident, 1 crash, 1 rollback and 20 releases", Events: slices.Concat(morning, earlier),
	}
}

// point clicks with the mouse, so it misses an element that another one covers.
func (b *browser) point(selector string) {
	b.t.Helper()
	run(b, chromedp.MouseClickXY(b.middleOf(selector)))
}

func (b *browser) middleOf(selector string) (x, y float64) {
	b.t.Helper()
	b.awaitOnScreen(selector)
	const middle = `(r => [r.x + r.width / 2, r.y + r.height / 2])(document.querySelector(%q).getClientRects()[0])`
	at := eval[[]float64](b, middle, selector)
	return at[0], at[1]
}

// openEvent clicks the latest sentence of the history that contains a text.
func (b *browser) openEvent(text string) {
	b.t.Helper()
	b.await(".feed summary", regexp.QuoteMeta(text))
	eval[bool](b, "[...document.querySelectorAll('summary')].find(e => e.innerText.includes(%q)).click(), true", text)
}

func TestBusyMorningDoesNotHideAnIncident(t *testing.T) {
	b := newBrowser(t)
	b.open(startInventedPast(t, badNightAndBusyMorning()).url)
	const summary = `^Since yesterday: 1 incident, 1 crash, 1 rollback and 20 releases\.$`
	b.await("h1", "^All 4 services are working")
	b.await("#since-yesterday", summary)
	b.await(".feed", "45 routine changes .* 18 more events .* rolled back.* 24% of calls .* SIGKILL$")
	b.awaitOnScreen(".feed .k-incident")
	b.inspect("history-day")

	// A mark leads to its sentence, also to one that is folded away.
	b.point(".chart .k-incident")
	b.await(".feed [open]:has(:focus)", `24% of calls .* When \S+ to `)
	b.point(".event-mark:nth-of-type(20) .k-release")
	b.await(".feed [open] :focus", `orders 3\.1 was promoted$`)
	b.click(".fold button")
	b.await(":focus", "s5 started$")
	b.await(".fold", "^15 routine changes")

	b.click(".periods :last-child")
	b.await(".feed", `\w{3}, \w{3} \d+ \d\d:\d\d ledger: <img src=x> became unhealthy$`)
	b.inspect("history-week")
	b.click(".periods :first-child")
	b.await(".feed", "s9 started 40 routine changes$")
	b.await("#since-yesterday", summary)

	b.resize(phone)
	b.point("#since-yesterday a")
	b.awaitOnScreen(".chart .k-incident")
	b.click(".feed .k-incident a")
	b.await("h1", "^payments ")
}

func TestMissingHistoryIsNotCalm(t *testing.T) {
	b := newBrowser(t)
	past := startInventedPast(t, nil)
	b.open(past.url)
	b.await("#since-yesterday, .rail > p", `^(The history could not be loaded\. ?){2}$`)
	b.inspect("history-unreadable")

	past.history.Store(&api.HistoryEventList{})
	b.await("#since-yesterday", `^Since yesterday: no incidents, crashes or releases\.$`)
	b.await(".rail > p", `^No events in the last 24 hours\.$`)
	before := past.requests.Load()
	time.Sleep(4 * time.Second)
	if got := past.requests.Load() - before; got != 0 {
		t.Errorf("the page read the history %d times although nothing had changed, want 0", got)
	}

	past.history.Store(nil)
	register(t, past.url, instances("web", 1)...)
	b.await("#since-yesterday, .rail > p", `^(The history could not be updated\. ?){2}$`)

	begin := time.Now().Add(-5 * time.Hour)
	past.history.Store(&api.HistoryEventList{CompleteSince: &begin, Truncated: true})
	b.await("#since-yesterday", `^The history is incomplete before [^.]+\.$`)
	b.await(".rail > p", `^The history is incomplete before .* The oldest are omitted\.$`)
	b.inspect("history-incomplete")
}

func TestSentenceOpensAndStaysOpen(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 3)
	register(t, node, payments[:2]...)
	b.open(node)
	b.await(".event.k-cluster", `^\d\d:\d\d Muster .*started on n1$`)
	b.await(".event.k-change", `^\d\d:\d\d payments 2\.8\.0 started on 2 machines$`)
	b.focus(".k-change summary")
	b.press(kb.Enter)
	b.await(".feed [open]", `By 127\.0\.0\.1, Go-http-client\S+ Instances p1 at 127\.1\.0\.40`)

	register(t, node, payments[2])
	report(t, node, "payments", "p1", registry.Unhealthy, "disk full")
	b.await(".event.k-unhealthy", "p1")
	b.await(".feed [open]:has(:focus)", `started on 3 machines .* p3 at 127\.3\.0\.42`)
	b.inspect("history-open")
	b.press(kb.Enter)
	b.await(".feed:not(:has([open]))", "")
}
