// Package breaker implements a circuit breaker: it stops calls to a service that keeps failing and
// lets them through again once the service has recovered.
//
//	b := breaker.New(5, 30*time.Second) // open for 30 s after 5 failures in a row
//	err := b.Call(func() error { return charge(order) })
//	if errors.Is(err, breaker.ErrOpen) {
//		// The breaker rejected the call; charge did not run.
//	}
//
// A [Breaker] has three states. While closed, it admits every call and records the outcomes. When
// too many calls fail, it opens and rejects every call. After [Config].OpenFor, it becomes
// half-open and admits a limited number of probe calls, whose outcomes either close the breaker or
// reopen it.
//
// If the breaker changes state during a call, the outcome of that call is ignored. Such an outcome
// may be out of date, for example because the service has since restarted.
//
// A call that never returns cannot leave the breaker stuck. If the function panics or calls
// [runtime.Goexit], the call counts as a failure. A probe that hangs counts as failed after
// [Config].ProbeLease.
package breaker
