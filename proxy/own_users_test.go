package proxy

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWhoMayUseAnIdentity(t *testing.T) {
	const root, application, descendant, stranger = 0, 1000, 1001, 1002
	for _, test := range []struct {
		self, caller int
		want         bool
	}{
		{self: application, caller: application, want: true},
		{self: application, caller: root, want: true},
		{self: application, caller: descendant, want: false}, // such as a setuid program
		{self: application, caller: stranger, want: false},
		{self: root, caller: descendant, want: true},
		{self: root, caller: stranger, want: false},
	} {
		users := newOwnUsers(test.self, func(uid int) bool { return uid == descendant })
		if got := users.contains(test.caller); got != test.want {
			t.Errorf("the proxy of user %d admits user %d: %v, want %v", test.self, test.caller, got, test.want)
		}
	}
}

func TestRefusedUserCausesOneSearchPerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const uid = 1000
		searches, runs := 0, false
		users := newOwnUsers(0, func(int) bool {
			searches++
			return runs
		})
		want := func(admitted bool, wantSearches int) {
			t.Helper()
			if got := users.contains(uid); got != admitted || searches != wantSearches {
				t.Fatalf("got %v after %d searches, want %v after %d", got, searches, admitted, wantSearches)
			}
		}
		want(false, 1)
		runs = true
		want(false, 1)
		time.Sleep(searchInterval)
		want(true, 2)

		runs = false // The application restarts its worker.
		time.Sleep(searchInterval)
		want(true, 2)
	})
}
