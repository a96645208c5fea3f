package consensus

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/musterhq/muster/internal/testutil/clustertest"
)

// slowMachine takes a millisecond to apply entries.
type slowMachine struct{ StateMachine }

func (m slowMachine) ApplyBatch(entries []*raft.Log) []any {
	time.Sleep(time.Millisecond)
	return m.StateMachine.ApplyBatch(entries)
}

func TestEachWriteOfABatchContinuesItsOwnTrace(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		recorder := tracetest.NewSpanRecorder()
		tracer := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)).Tracer("test")
		leader := w.newNode("leader", func(c *testConfig) { c.Tracer = tracer }).open()
		leader.Node.config.Machine = slowMachine{leader.machine}
		leader.run()
		c := w.bootstrap(leader)
		follower := c.addReplica("follower")
		c.leader()

		traced := func(name string) EncodedCommand {
			ctx, _ := tracer.Start(t.Context(), name)
			return commandOf(name).traced(ctx)
		}
		batch := follower.forwards.enqueue(traced("a"), commandOf("untraced"), traced(clustertest.NewerPrefix),
			traced("b"))
		for _, p := range batch {
			_, _ = follower.forwards.await(testContext(t), p)
		}
		time.Sleep(time.Second)
		if got, want := leader.machine.Entries(),
			[]string{clustertest.CommandPrefix + "a\nuntraced\nb"}; !slices.Equal(got, want) {
			t.Errorf("the log has %q, want %q without trace context", got, want)
		}
		paths := map[string]string{} // by span ID
		var got []string
		for _, s := range recorder.Started() {
			path := paths[s.Parent().SpanID().String()] + "/" + s.Name()
			paths[s.SpanContext().SpanID().String()] = path
			if !s.EndTime().IsZero() {
				got = append(got, path+" "+s.Status().Description)
			}
			if took := s.EndTime().Sub(s.StartTime()); s.Name() == "apply" && took != time.Millisecond {
				t.Errorf("%s took %s, want the millisecond of the state machine", path, took)
			}
		}
		slices.Sort(got)
		want := []string{
			"/a/propose ", "/a/propose/apply ", "/a/propose/commit ", "/b/propose ", "/b/propose/apply ",
			"/b/propose/commit ",
			fmt.Sprintf("/%s/propose node_too_old", clustertest.NewerPrefix),
		}
		if !slices.Equal(got, want) {
			t.Errorf("got the spans %q, want %q", got, want)
		}
	})
}

func TestLeaderWithoutATracerAppliesTracedWrites(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, w *testNetwork) {
		c := w.startCluster(3)
		ctx, _ := sdktrace.NewTracerProvider().Tracer("test").Start(testContext(t), "write")
		if result, err := c.others(c.leader())[0].Propose(ctx, commandOf("a")); err != nil || result != "applied a" {
			t.Errorf("result %v, error %v, want applied a", result, err)
		}
	})
}
