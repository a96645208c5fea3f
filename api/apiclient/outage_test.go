package apiclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
)

func TestOnlyLastingFailuresAreAnOutage(t *testing.T) {
	down := errors.New("no leader")
	for name, c := range map[string]struct {
		results []error // 3 s apart
		isDown  bool
	}{
		"outage":        {[]error{down, down, down}, true},
		"two elections": {[]error{down, down, nil, down, down}, false},
		"wrong token":   {[]error{api.ErrUnauthorized, api.ErrUnauthorized, api.ErrUnauthorized}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var detector OutageDetector
			wasDown := false
			for _, err := range c.results {
				wasDown = detector.Observe(err) || wasDown
				time.Sleep(3 * time.Second)
			}
			if wasDown != c.isDown {
				t.Errorf("%s: the registry counts as down: %t, want %t", name, wasDown, c.isDown)
			}
		})
	}
}

func TestOutageIsNoNodeOrNoLeader(t *testing.T) {
	fromNode := func(code api.Code) error { return api.NewProblem(code, "") }
	fromBalancer := func(status int) error { return api.ParseProblem(status, []byte("<html>")) }
	for _, test := range []struct {
		errs              []error
		isOutage, retries bool
	}{
		{[]error{
			&UnreachableError{}, context.DeadlineExceeded, fromNode(api.CodeNoLeader), fromNode(api.CodeNotReady),
			fromNode(api.CodeTimeout), fromBalancer(502), fromBalancer(503), fromBalancer(404),
		}, true, true},
		{[]error{fromNode(api.CodeOverloaded), fromNode(api.CodeRateLimited), fromBalancer(429)}, false, true},
		{[]error{
			nil, fromNode(api.CodeDiskFull), fromNode(api.CodeInternal), fromNode(api.CodeUnauthorized),
			fromNode(api.CodeInstanceNotFound), fromBalancer(403), &TooLargeError{},
		}, false, false},
	} {
		for _, err := range test.errs {
			if IsOutage(err) != test.isOutage || IsTemporary(err) != test.retries {
				t.Errorf("%v: IsOutage is %t, and IsTemporary is %t", err, IsOutage(err), IsTemporary(err))
			}
		}
	}
}
