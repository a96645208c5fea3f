package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// followInterval is the time between two reads of the history.
	followInterval = 2 * time.Second

	// crashLoopGap is the longest time between two crashes of a crash loop, as in the history.
	crashLoopGap = 6 * time.Minute
)

// runFollow prints new events until ctx ends or the output is closed.
func runFollow(ctx context.Context, p *cli.Program, query apiclient.TransitionQuery) error {
	p.Connection.SetLongRunning(nil)
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, stop := cli.WithPipeClosed(ctx, p.Stdout)
	defer stop()

	f := &follower{
		query:       query,
		outageAfter: p.Connection.Timeout,
		read: func(ctx context.Context, query apiclient.TransitionQuery) (historyResponse, error) {
			ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
			defer cancel()
			return apiclient.Do(ctx, client, apiclient.GetHistoryEvents(query))
		},
		emit: func(e api.HistoryEvent) error {
			if p.Connection.Format.Value != cli.FormatTable {
				return p.EncodeItem(e)
			}
			_, err := fmt.Fprintln(p.Stdout, followLine(e))
			return err
		},
	}
	return f.run(ctx)
}

// followLine returns, for example, "2027-01-04 02:50:10  crash  shop 2.4: app1 crashed with
// SIGKILL".
func followLine(e api.HistoryEvent) string {
	at := e.Time
	kind := string(e.Kind)
	switch {
	case e.Kind == api.KindCrash:
		at = e.End // A crash loop may have begun long ago.
	case e.Kind != api.KindRollback && !e.Ongoing:
		at = e.End
		kind = "resolved"
	}
	return fmt.Sprintf("%s  %s  %s", at.Local().Format(time.DateTime), kind, cli.SingleLine(messageOf(e)))
}

type historyResponse = apiclient.Response[api.HistoryEventList]

// follower polls the history. Its position is an index of the Raft log, which means the same on all
// nodes and does not depend on their clocks. So it neither misses nor repeats a record when it
// switches to another node. Its reads are linearizable, so they also fail if the nodes respond but
// have lost their quorum.
type follower struct {
	query       apiclient.TransitionQuery // the selection of the user
	outageAfter time.Duration             // how long reads must fail before that is reported; an election takes less
	read        func(context.Context, apiclient.TransitionQuery) (historyResponse, error)
	emit        func(api.HistoryEvent) error

	// The position. Without an index, the next read begins at the user's --since, or else at
	// readAt.
	cluster string    // the cluster whose log index refers to; empty before the first response
	index   uint64    // up to which the history was read
	readAt  time.Time // when the last successful read began, or else the start of the command

	failingSince time.Time // zero if the last read has succeeded
	isDown       bool      // the outage was reported

	crashLoops map[crashingProcess]crashLoop
}

// run polls until ctx ends, and then returns nil. It returns an error if the output fails, or if a
// read fails because of the flags or the credentials before any has succeeded. After that, even a
// revoked token is reported as an outage, because nobody may notice that an unattended command has
// exited.
func (f *follower) run(ctx context.Context) error {
	f.readAt = time.Now()
	f.crashLoops = map[crashingProcess]crashLoop{}
	for {
		began := time.Now()
		events, err := f.readNew(ctx)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // An interrupt or a closed output is the normal way to end the command.
		case f.cluster == "" && isUserError(err):
			return err
		}
		for _, e := range slices.Concat(f.outageEvents(began, err), events) {
			if err := f.emit(e); err != nil {
				return err
			}
		}
		if !concurrent.Sleep(ctx, followInterval) {
			return nil
		}
	}
}

// isUserError reports whether a read has failed because of the flags or the credentials.
func isUserError(err error) bool {
	return apiclient.IsCredentialError(err) || errors.Is(err, registry.ErrInvalid)
}

// readNew advances the position, and returns the events that are worth a notification, the oldest
// first.
func (f *follower) readNew(ctx context.Context) (events []api.HistoryEvent, err error) {
	began := time.Now()
	response, err := f.read(ctx, f.nextQuery())
	if err != nil {
		return nil, err
	}
	list := response.Body
	if f.index != 0 && (response.Cluster != f.cluster || list.Index < f.index) {
		f.index = 0 // The cluster was recovered or replaced, so the index means nothing in its log.
		return f.readNew(ctx)
	}
	f.cluster = response.Cluster
	f.index = list.Index
	f.readAt = began
	f.query.Since = ""

	maps.DeleteFunc(f.crashLoops, func(_ crashingProcess, l crashLoop) bool { return began.Sub(l.seen) > crashLoopGap })
	for _, e := range slices.Backward(list.Events) {
		if f.shouldReport(e) {
			events = append(events, e)
		}
	}
	return events, nil
}

// nextQuery selects the events after the position. Without an index it selects them by time, which
// also includes the incidents and failovers that are still open.
func (f *follower) nextQuery() apiclient.TransitionQuery {
	q := f.query
	q.Linearizable = true
	q.Limit = math.MaxInt32
	q.After = f.index
	if q.After == 0 && q.Since == "" {
		q.Since = time.Since(f.readAt).String() // A duration does not depend on the clock of this machine.
	}
	return q
}

// outageEvents updates the outage state with the result of a read that started at began. It returns
// one event if an outage has begun or ended, and otherwise none.
func (f *follower) outageEvents(began time.Time, err error) []api.HistoryEvent {
	if err == nil {
		since, wasDown := f.failingSince, f.isDown
		f.failingSince = time.Time{}
		f.isDown = false
		if !wasDown {
			return nil
		}
		duration := time.Since(since).Round(time.Second)
		return f.clusterEvent(since, "the Muster cluster is available again after "+duration.String())
	}

	if f.failingSince.IsZero() {
		f.failingSince = began
	}
	if f.isDown || time.Since(f.failingSince) < f.outageAfter {
		return nil
	}
	f.isDown = true
	problem := "cannot follow events: "
	switch {
	case apiclient.IsOutage(err):
		problem = "the Muster cluster is unavailable: "
	case errors.Is(err, api.ErrUnauthorized):
		problem = "cannot follow events until you replace the rejected credentials: "
	}
	return f.clusterEvent(f.failingSince, problem+err.Error())
}

func (f *follower) clusterEvent(since time.Time, message string) []api.HistoryEvent {
	return []api.HistoryEvent{{
		Kind:        api.KindCluster,
		Message:     message,
		Time:        since.UTC(),
		End:         time.Now().UTC(),
		Ongoing:     f.isDown,
		Transitions: []api.Transition{},
	}}
}

func (f *follower) shouldReport(e api.HistoryEvent) bool {
	switch e.Kind {
	case api.KindIncident, api.KindFailover, api.KindRollback:
		return true
	case api.KindCrash:
		return f.countCrashes(e)
	default:
		return false
	}
}

// crashingProcess identifies a crash loop.
type crashingProcess struct {
	service, id, version string
	exit                 registry.Exit // zero if it is unknown
}

type crashLoop struct {
	crashes int
	seen    time.Time // when the latest crash was read
}

// countCrashes adds an event to the crash loops of its instances. It reports whether one of them
// has reached its 1st, 2nd, 10th or 100th crash, and so on. A supervisor restarts a broken
// application every few seconds, and a message for each crash would bury all others.
func (f *follower) countCrashes(e api.HistoryEvent) (isNews bool) {
	// The history counts the crashes of a loop only if a supervisor such as 'muster run' reports
	// the exits. Other crashes show up one at a time as new processes, and are counted here.
	recorded := map[crashingProcess]int{}
	for _, t := range e.Transitions {
		process := crashingProcess{service: t.Service, id: t.Instance.ID, version: t.Instance.Version}
		switch exit := t.Instance.Exit; {
		case exit != nil:
			process.exit = exit.Exit
			recorded[process] = max(recorded[process], exit.Count)
		case t.Instance.NewProcess:
			recorded[process] = 1
		}
	}
	if len(recorded) == 0 {
		return true // The crashes are among the omitted transitions, so their loops are unknown.
	}
	for process, count := range recorded {
		before := f.crashLoops[process].crashes
		after := max(before+1, count)
		f.crashLoops[process] = crashLoop{crashes: after, seen: time.Now()}
		if after >= nextReportedCrash(before) {
			isNews = true
		}
	}
	return isNews
}

// nextReportedCrash returns the first of 1, 2, 10, 100, 1000 and so on that exceeds a number of
// crashes.
func nextReportedCrash(crashes int) int {
	if crashes < 2 {
		return crashes + 1
	}
	next := 10
	for next <= crashes {
		next *= 10
	}
	return next
}
