package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

// followInterval is the time between two polls.
const followInterval = 2 * time.Second

// runFollow prints new events until ctx ends or the output is closed.
func runFollow(ctx context.Context, p *cli.Program, query apiclient.TransitionQuery) error {
	p.Connection.SetLongRunning(nil)
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, stop := cli.WithPipeClosed(ctx, p.Stdout)
	defer stop()

	read := func(ctx context.Context, query apiclient.TransitionQuery) (historyResponse, error) {
		return apiclient.Do(ctx, client, apiclient.GetHistoryEvents(query))
	}
	f := &follower{
		history:   historyReader{query: query, read: read},
		observers: observersFor(client, query),
		timeout:   p.Connection.Timeout,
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

// observersFor selects like the history: the nodes belong to no service.
func observersFor(client *apiclient.Client, query apiclient.TransitionQuery) []observer {
	services := &serviceObserver{client: client, service: registry.FoldName(query.Service), id: query.ID}
	observers := []observer{{topic: "the conditions of the services", observe: services.observe}}
	if query.Service == "" {
		nodes := &nodeObserver{client: client}
		observers = append(observers, observer{topic: "the health of the nodes", observe: nodes.observe})
	}
	return observers
}

// follower reports three things: new events in the history, outages of the cluster, and changes in
// the troubles that its observers see.
type follower struct {
	history   historyReader
	observers []observer
	timeout   time.Duration // of a read, and until failing reads count as an outage
	emit      func(api.HistoryEvent) error
}

// run polls until ctx ends, and then returns nil. It returns an error if the output fails, or if a
// read fails because of the flags or the credentials before any has succeeded. After that, even a
// revoked token is reported as an outage, because nobody may notice that an unattended command has
// exited.
func (f *follower) run(ctx context.Context) error {
	f.history.readAt = time.Now()
	f.history.crashLoops = crashLoops{}
	outage := outage{after: f.timeout}
	troubles := newTroubles()
	for {
		began := time.Now()
		readCtx, cancel := context.WithTimeout(ctx, f.timeout)
		events, err := f.history.readNew(readCtx)
		cancel()
		states := map[subject]state{} // During an outage, all of them are unknown.
		if err == nil {
			states = f.observe(ctx, troubles.subjects())
		}
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // An interrupt or a closed output is the normal way to end the command.
		case f.history.cluster == "" && isUserError(err):
			return err
		}
		for _, e := range slices.Concat(outage.update(began, err), events, describeChanges(troubles.update(states))) {
			if err := f.emit(e); err != nil {
				return err
			}
		}
		if !concurrent.Sleep(ctx, followInterval) {
			return nil
		}
	}
}

// observe returns the states that the observers see. An observer that keeps failing is a trouble
// itself, so that its silence is not taken for good news.
func (f *follower) observe(ctx context.Context, tracked []subject) map[subject]state {
	all := map[subject]state{}
	for _, o := range f.observers {
		readCtx, cancel := context.WithTimeout(ctx, f.timeout)
		states, err := o.observe(readCtx, tracked)
		cancel()
		maps.Copy(all, states)

		own := state{severity: fine, kind: api.KindCluster, message: "following " + o.topic + " again"}
		if err != nil {
			own.severity = failed
			own.isPatient = true
			own.message = fmt.Sprintf("cannot follow %s: %v", o.topic, err)
		}
		all[subject{noun: nounObserver, id: o.topic}] = own
	}
	return all
}

// isUserError reports whether a read has failed because of the flags or the credentials.
func isUserError(err error) bool {
	return apiclient.IsCredentialError(err) || errors.Is(err, registry.ErrInvalid)
}
