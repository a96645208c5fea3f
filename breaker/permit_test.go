package breaker

import (
	"errors"
	"testing"
)

func TestClassify(t *testing.T) {
	errNotFound := errors.New("not found")
	c := testConfig()
	c.Classify = func(err error) Outcome {
		if errors.Is(err, errNotFound) {
			return Success
		}
		return Classify(err)
	}
	b := mustNew(t, c)
	_ = b.Call(fail)
	_ = b.Call(func() error { return errNotFound })
	checkEqual(t, b.Counts(), Counts{})
	trip(t, b)
}

func TestPermitCountsOnce(t *testing.T) {
	b := mustNew(t, testConfig())
	p := allow(t, b)
	if !p.Done(errDown) || p.Done(errDown) || p.Report(Failure) {
		t.Error("want only the first report to count")
	}
	allow(t, b).Report(Neutral)
	checkEqual(t, b.Counts(), Counts{ConsecutiveFailures: 1})
	if new(Permit).Done(nil) {
		t.Error("the zero Permit counted")
	}
}
