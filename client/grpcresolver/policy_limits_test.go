package grpcresolver_test

import (
	"cmp"
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/testutil/sourcetest"
	"github.com/musterhq/muster/internal/testutil/traffictest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

const second = registry.Duration(time.Second)

var idempotent = []registry.Route{{Prefix: "/grpc.health.v1.Health/", Idempotent: true}}

// scriptedService has instances that handle the tries as a script says. Its last step repeats.
type scriptedService struct {
	t        *testing.T
	registry *registry.Registry
	source   lb.Source

	mu    sync.Mutex
	tried []*server
}

type script []func(context.Context) error

func newScriptedService(t *testing.T, policy registry.Policy, steps script, ids ...string) *scriptedService {
	s := &scriptedService{t: t, registry: registry.New()}
	s.source = sourcetest.Counting(s.registry)
	s.setPolicy(policy)
	for _, server := range startServers(t, s.registry, ids...) {
		server.handle(func(ctx context.Context) error {
			s.mu.Lock()
			step := steps[min(len(s.tried), len(steps)-1)]
			s.tried = append(s.tried, server)
			s.mu.Unlock()
			return step(ctx)
		})
	}
	return s
}

func (s *scriptedService) setPolicy(policy registry.Policy) {
	policy.Service = "payments"
	if err := s.registry.SetPolicy(policy); err != nil {
		s.t.Fatal(err)
	}
}

func (s *scriptedService) dial(more []grpc.DialOption, opts ...grpcresolver.Option) healthpb.HealthClient {
	return dialWithOptions(s.t, "muster:///payments", s.source, append([]grpc.DialOption{inMemory}, more...), opts...)
}

// tries returns the number of tries, and of the instances that got them.
func (s *scriptedService) tries() (tries, instances int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	distinct := map[*server]bool{}
	for _, server := range s.tried {
		distinct[server] = true
	}
	return len(s.tried), len(distinct)
}

func pushBack(ctx context.Context) error {
	_ = grpc.SetTrailer(ctx, metadata.Pairs("grpc-retry-pushback-ms", "500"))
	return fail(codes.Unavailable)(ctx)
}

func retryTwice(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) (err error) {
	for range 3 {
		err = invoker(ctx, method, req, reply, cc, opts...)
	}
	return err
}

func TestPolicyLimitsTheFirstCall(t *testing.T) {
	type policy = registry.Policy
	unavailable, slow := fail(codes.Unavailable), sleep(5*time.Second)
	withKey := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, "idempotency-key", "1")
	}
	for name, c := range map[string]struct {
		policy    policy
		script    script
		instances int // 3 by default
		context   func(context.Context) context.Context
		deadline  time.Duration
		config    string
		dialing   []grpc.DialOption

		code    codes.Code
		message string
		tries   int
		took    time.Duration
	}{
		"not idempotent": {
			policy: policy{Retries: new(3)}, script: script{unavailable}, code: codes.Unavailable, tries: 1,
		},
		"idempotent route": {policy: policy{Routes: idempotent}, script: script{unavailable, succeed}, tries: 2},
		"another route": {
			policy: policy{Routes: []registry.Route{{Prefix: "/other/", Idempotent: true}}},
			script: script{unavailable}, code: codes.Unavailable, tries: 1,
		},
		"Retryable":       {context: grpcresolver.Retryable, script: script{unavailable, succeed}, tries: 2},
		"idempotency key": {context: withKey, script: script{unavailable, succeed}, tries: 2},
		"NoRetry": {
			policy: policy{Routes: idempotent}, context: grpcresolver.NoRetry, script: script{unavailable},
			code: codes.Unavailable, tries: 1,
		},
		"one retry by default": {
			policy: policy{Routes: idempotent}, script: script{unavailable}, code: codes.Unavailable, tries: 2,
		},
		"no retries": {
			policy: policy{Routes: idempotent, Retries: new(0)}, script: script{unavailable},
			code: codes.Unavailable, tries: 1,
		},
		"two retries": {
			policy: policy{Routes: idempotent, Retries: new(2)}, script: script{unavailable},
			code: codes.Unavailable, tries: 3,
		},
		"two rounds": {
			policy: policy{Routes: idempotent, Retries: new(9)}, script: script{unavailable}, instances: 1,
			dialing: []grpc.DialOption{grpc.WithDefaultCallOptions(grpc.WaitForReady(true))},
			code:    codes.Unavailable, message: "desc = test", tries: 2,
		},
		"pushback of the only instance": {
			policy: policy{Routes: idempotent}, script: script{pushBack}, instances: 1,
			code: codes.Unavailable, message: "desc = test", tries: 1,
		},
		"pushback": {policy: policy{Routes: idempotent}, script: script{pushBack, succeed}, tries: 2},
		"final response": {
			policy: policy{Routes: idempotent}, script: script{fail(codes.Internal)}, code: codes.Internal, tries: 1,
		},
		"try timeout of the server's own call": {
			policy: policy{Routes: idempotent, TryTimeout: second}, code: codes.DeadlineExceeded, tries: 1,
			script: script{func(context.Context) error { return retry.ErrTryTimeout }},
		},
		"timeout": {
			policy: policy{Routes: idempotent, Timeout: second}, script: script{slow},
			code: codes.DeadlineExceeded, message: "policy", tries: 1, took: time.Second,
		},
		"try timeout": {
			policy: policy{Routes: idempotent, TryTimeout: second}, script: script{slow, succeed},
			tries: 2, took: time.Second,
		},
		"try timeout, not idempotent": {
			policy: policy{TryTimeout: second}, script: script{slow},
			code: codes.DeadlineExceeded, message: "per-try", tries: 1, took: time.Second,
		},
		"timeout of all tries": {
			policy: policy{Routes: idempotent, Retries: new(5), Timeout: 3 * second, TryTimeout: 2 * second},
			script: script{slow}, code: codes.DeadlineExceeded, message: "policy", tries: 2, took: 3 * time.Second,
		},
		"route without a timeout": {
			policy: policy{Timeout: second, Routes: []registry.Route{{Prefix: "/grpc.", Timeout: new(0 * second)}}},
			script: script{slow}, tries: 1, took: 5 * time.Second,
		},
		"deadline of the caller": {
			policy: policy{Routes: idempotent, TryTimeout: 2 * second}, script: script{slow}, deadline: time.Second,
			code: codes.DeadlineExceeded, tries: 1, took: time.Second,
		},
		"WithStream": {
			policy: policy{Timeout: second}, context: grpcresolver.WithStream, script: script{slow},
			tries: 1, took: 5 * time.Second,
		},
		"own timeout": {
			policy: policy{Timeout: second}, config: `{"methodConfig":[{"name":[{}],"timeout":"6s"}]}`,
			script: script{slow}, tries: 1, took: 5 * time.Second,
		},
		"own retries": {
			policy: policy{Routes: idempotent, Retries: new(9)}, config: retryConfig, script: script{unavailable},
			code: codes.Unavailable, tries: 3,
		},
		"own config of another method": {
			policy: policy{Timeout: second}, config: `{"methodConfig":[{"name":[{"service":"a"}],"timeout":"6s"}]}`,
			script: script{slow}, code: codes.DeadlineExceeded, tries: 1, took: time.Second,
		},
		"own retry interceptor": {
			policy: policy{Routes: idempotent, Retries: new(2)}, script: script{unavailable},
			dialing: []grpc.DialOption{grpc.WithChainUnaryInterceptor(retryTwice)}, code: codes.Unavailable, tries: 3,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ids := []string{"a", "b", "c"}[:cmp.Or(c.instances, 3)]
				s := newScriptedService(t, c.policy, c.script, ids...)
				ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(c.deadline, time.Minute))
				defer cancel()
				if c.context != nil {
					ctx = c.context(ctx)
				}
				client := s.dial(c.dialing, grpcresolver.WithServiceConfig(c.config))
				start, finished := time.Now(), 0
				_, err := call(ctx, client, grpc.OnFinish(func(error) { finished++ }))
				if status.Code(err) != c.code || (err != nil && !strings.Contains(err.Error(), c.message)) {
					t.Errorf("got %v, want the code %v and %q", err, c.code, c.message)
				}
				if took := time.Since(start).Truncate(100 * time.Millisecond); took != c.took || finished != 1 {
					t.Errorf("the call finished %d times after %v, want once after %v", finished, took, c.took)
				}
				if tries, instances := s.tries(); tries != c.tries || instances != min(tries, len(ids)) {
					t.Errorf("%d tries went to %d instances, want %d to different ones", tries, instances, c.tries)
				}
			})
		})
	}
}

func TestBrokenConnectionIsRetriedOnlyIfIdempotent(t *testing.T) {
	for want, routes := range map[codes.Code][]registry.Route{codes.OK: idempotent, codes.Unavailable: nil} {
		synctest.Test(t, func(t *testing.T) {
			s := newScriptedService(t, registry.Policy{Routes: routes}, script{sleep(time.Hour), succeed}, "a", "b")
			time.AfterFunc(time.Second, func() {
				s.mu.Lock()
				crashed := s.tried[0]
				s.mu.Unlock()
				crashed.Stop()
			})
			if _, err := call(t.Context(), s.dial(nil)); status.Code(err) != want {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestServerLearnsTheTimeoutOfThePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		left := make(chan time.Duration, 1)
		s := newScriptedService(t, registry.Policy{}, script{func(ctx context.Context) error {
			deadline, _ := ctx.Deadline()
			left <- time.Until(deadline)
			return nil
		}}, "a")
		client := s.dial(nil)
		for _, timeout := range []registry.Duration{second, 3 * second} { // The connection stays open.
			s.setPolicy(registry.Policy{Timeout: timeout})
			synctest.Wait()
			if _, err := call(t.Context(), client); err != nil {
				t.Fatal(err)
			}
			if got := <-left; got != time.Duration(timeout) {
				t.Errorf("the server has %v, want %v", got, timeout)
			}
		}
	})
}

func TestLaterCallsFollowTheTimeoutsOfEachPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedService(t, registry.Policy{}, script{sleep(5 * time.Second)}, "a")
		client := s.dial(nil)
		second := registry.Duration(time.Second)
		for _, step := range []struct {
			policy registry.Policy
			want   codes.Code
		}{
			{registry.Policy{}, codes.OK},
			{registry.Policy{Timeout: second}, codes.DeadlineExceeded},
			{registry.Policy{}, codes.OK},
			{registry.Policy{TryTimeout: second}, codes.DeadlineExceeded},
		} {
			s.setPolicy(step.policy)
			synctest.Wait()
			if _, err := call(t.Context(), client); status.Code(err) != step.want {
				t.Errorf("%+v: got %v, want %v", step.policy, err, step.want)
			}
		}
	})
}

func TestPolicyTimeoutEndsTheWaitForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedService(t, registry.Policy{Timeout: second}, nil, "a")
		silent := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return nil, sleep(time.Hour)(ctx)
		})
		start := time.Now()
		_, err := call(t.Context(), s.dial([]grpc.DialOption{silent}))
		if took := time.Since(start); status.Code(err) != codes.DeadlineExceeded || took != time.Second {
			t.Errorf("got %v after %v, want DeadlineExceeded after 1 s", err, took)
		}
		traffictest.Want(t, s.source, "1 of 1 failed, 1 no_instance")
	})
}

func TestNoRetryStartsWhenTheTimeIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		policy := registry.Policy{Routes: idempotent, Timeout: second}
		s := newScriptedService(t, policy, script{sleep(time.Hour)}, "a", "b")
		invocations := 0
		count := grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoker grpc.UnaryInvoker,
			opts ...grpc.CallOption,
		) error {
			invocations++
			return invoker(ctx, method, req, reply, cc, opts...)
		})
		if _, err := call(t.Context(), s.dial([]grpc.DialOption{count})); invocations != 1 {
			t.Errorf("got %v after %d invocations, want one", err, invocations)
		}
	})
}

func TestPolicyDoesNotLimitStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		policy := registry.Policy{Routes: idempotent, Timeout: second}
		s := newScriptedService(t, policy, script{func(ctx context.Context) error {
			time.Sleep(time.Minute)
			return fail(codes.Unavailable)(ctx)
		}}, "a", "b")
		stream, err := s.dial(nil).Watch(t.Context(), &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if tries, _ := s.tries(); status.Code(err) != codes.Unavailable || tries != 1 {
			t.Errorf("got %v after %d tries, want Unavailable after one", err, tries)
		}
	})
}

func TestPolicyRetriesStayWithinTheBudget(t *testing.T) {
	metrics := installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedService(t, registry.Policy{Routes: idempotent}, script{pushBack}, "a", "b")
		callMany(t, s.dial(nil), 1, 100)
		if tries, _ := s.tries(); tries != 130 {
			t.Errorf("100 calls made %d tries, want 130", tries)
		}
		metrics.want(t, "retry.budget.exhausted{muster.service=payments}", 70)
	})
}

func TestRetryWithoutAnInstanceNeedsNoBudget(t *testing.T) {
	metrics := installMeter(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedService(t, registry.Policy{Routes: idempotent}, script{pushBack}, "a")
		callMany(t, s.dial(nil), 1, 100)
		metrics.want(t, "retry.budget.exhausted{muster.service=payments}", 0)
		metrics.want(t, "lb.picks{error.type=all_tried,muster.service=payments}", 100)
	})
}

func TestPolicyDoesNotRetryTheLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedService(t, registry.Policy{TryTimeout: second}, script{sleep(time.Hour)}, "a")
		client := s.dial(nil)
		callMany(t, client, 40, 40)
		synctest.Wait()
		before, _ := s.tries()
		_, _ = call(grpcresolver.Retryable(t.Context()), client)
		if after, _ := s.tries(); after != before+1 {
			t.Errorf("with the only breaker open, a call made %d tries, want 1", after-before)
		}
	})
}

func TestPolicyRetriesAreReported(t *testing.T) {
	for want, steps := range map[string]script{
		"0 of 1 failed, 1 retries, 1 5xx, 1 success, a: gRPC status UNAVAILABLE": {fail(codes.Unavailable), succeed},
		"0 of 1 failed, 1 retries, 1 success, 1 timeout, a: timeout":             {sleep(time.Hour), succeed},
		"1 of 1 failed, 1 retries, 1 timeout, 1 timeout, a: timeout":             {sleep(time.Hour)},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScriptedService(t, registry.Policy{Routes: idempotent, TryTimeout: second}, steps, "a")
			_, _ = call(t.Context(), s.dial(nil))
			traffictest.Want(t, s.source, want)
		})
	}
}
