package apiclient

import (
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
