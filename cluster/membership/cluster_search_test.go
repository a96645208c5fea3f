package membership

import (
	"errors"
	"testing"
	"time"
)

func TestOnlyLastingReasonsForWaitingAreLogged(t *testing.T) {
	t.Parallel()
	f := reasonFilter{start: time.Now()}
	alone, voted := waitingError{errors.New("alone")}, waitingError{errors.New("voted")}
	for _, step := range []struct {
		second int
		reason error
		want   bool
	}{
		{0, alone, false}, {5, alone, true}, {6, alone, false},
		{60, voted, false}, {61, voted, false}, {63, voted, true}, {64, errors.New("refused"), true},
	} {
		if got := f.shouldLog(step.reason, f.start.Add(time.Duration(step.second)*time.Second)); got != step.want {
			t.Errorf("%+v: got %t, want %t", step, got, step.want)
		}
	}
}
