package consistency

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// recorded is a call with its result. Without a result, the call has an unknown result.
type recorded struct {
	client int
	Call
	result *result
}

var (
	ok       = &result{}
	notFound = &result{absent: true}
	shows1   = &result{version: "1", status: registry.Healthy}
	shows2   = &result{version: "2", status: registry.Healthy}

	register1  = Call{Kind: Register, Version: "1"}
	register2  = Call{Kind: Register, Version: "2"}
	deregister = Call{Kind: Deregister}
	unhealthy  = Call{Kind: Report, Status: registry.Unhealthy}
	read       = Call{Kind: Read}
	backup     = Call{Kind: Backup}
	restore    = Call{Kind: Restore}
)

func TestCheckFindsCallsThatAreNotLinearizable(t *testing.T) {
	for name, test := range map[string]struct {
		calls        []recorded
		linearizable bool
	}{
		"sequential calls": {linearizable: true, calls: []recorded{
			{1, read, notFound}, {1, unhealthy, notFound}, {1, register1, ok}, {2, read, shows1}, {2, unhealthy, ok},
			// The status survives a replacement.
			{1, register2, ok}, {2, read, &result{version: "2", status: registry.Unhealthy}},
			// The status was deleted.
			{1, deregister, ok}, {1, deregister, notFound}, {1, register1, ok}, {2, read, shows1},
		}},
		"stale read":                {calls: []recorded{{1, register1, ok}, {1, register2, ok}, {2, read, shows1}}},
		"lost write":                {calls: []recorded{{1, register1, ok}, {2, read, notFound}}},
		"deregistered twice":        {calls: []recorded{{1, register1, ok}, {1, deregister, ok}, {2, deregister, ok}}},
		"read after deregistration": {calls: []recorded{{1, register1, ok}, {1, deregister, ok}, {2, read, shows1}}},
		"version was never written": {calls: []recorded{{1, register1, ok}, {2, read, shows2}}},
		"status was never reported": {calls: []recorded{
			{1, register1, ok}, {2, read, &result{version: "1", status: registry.Unhealthy}},
		}},
		"report without an instance": {calls: []recorded{{1, unhealthy, ok}}},
		"unknown write is applied late": {linearizable: true, calls: []recorded{
			{1, register1, ok}, {1, register2, nil}, {1, read, shows1}, {1, read, shows2},
		}},
		"unknown write is never applied": {linearizable: true, calls: []recorded{
			{1, register1, ok}, {1, deregister, nil}, {1, read, shows1},
		}},
		"restore undoes the writes since the backup": {linearizable: true, calls: []recorded{
			{1, register1, ok}, {0, backup, ok}, {1, register2, ok}, {0, restore, ok}, {1, read, shows1},
		}},
		"restore keeps a later write": {calls: []recorded{
			{1, register1, ok}, {0, backup, ok}, {1, register2, ok}, {0, restore, ok}, {1, read, shows2},
		}},
		"backup lacks a write": {calls: []recorded{
			{1, register1, ok}, {0, backup, ok}, {0, restore, ok}, {1, read, notFound},
		}},
		"write after a restore is lost": {calls: []recorded{
			{1, register1, ok}, {0, backup, ok}, {0, restore, ok}, {1, register2, ok}, {1, read, shows1},
		}},
		"unknown write is read before it started": {calls: []recorded{
			{1, register1, ok}, {1, read, shows2}, {1, register2, nil},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := NewHistory([]string{"web"}, 1)
				for _, c := range test.calls {
					start := h.Now()
					time.Sleep(time.Second)
					if c.result == nil {
						c.result = &result{unknown: true}
					}
					h.record(c.client, start, c.Call, *c.result)
					time.Sleep(time.Second)
				}
				file := filepath.Join(t.TempDir(), "calls.html")
				err := h.Check(0, file)
				if (test.linearizable && err != nil) ||
					(!test.linearizable && (err == nil || !strings.Contains(err.Error(), file))) {
					t.Errorf(
						"linearizable: %v; Check returns %v, want an error that names the file exactly if it is not",
						test.linearizable, err)
				}
			})
		})
	}
}

func TestWriteDuringARestoreMayBeAppliedTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := NewHistory([]string{""}, 1)
		next := func() time.Duration {
			time.Sleep(time.Second)
			return h.Now()
		}
		write := Call{Kind: Register, ID: instanceID(0), Version: "1"}
		instance := write.Instance()
		instance.Status = registry.Healthy

		h.RecordBackup(next())
		start := next()
		h.RecordRead(2, next(), "", []*registry.Instance{&instance})
		h.RecordRestore(next(), nil)
		h.RecordRead(2, next(), "", nil)
		h.RecordWrite(1, start, write, nil)
		h.RecordRead(2, next(), "", []*registry.Instance{&instance})
		if err := h.Check(0, filepath.Join(t.TempDir(), "calls.html")); err != nil {
			t.Error(err)
		}
	})
}

func TestRecordWriteUsesTheErrorOfTheCall(t *testing.T) {
	h := NewHistory([]string{"web"}, 1)
	for _, test := range []struct {
		err            error
		decided        bool
		calls, unknown int // in total
	}{
		{nil, true, 1, 0},
		{registry.ErrInstanceNotFound, true, 2, 0},
		{fault.Unknown(errors.New("timeout")), false, 3, 1},
		{errors.New("no leader"), false, 3, 1}, // not applied
	} {
		if decided := h.RecordWrite(1, 0, register1, test.err); decided != test.decided {
			t.Errorf("%v: decided is %v, want %v", test.err, decided, test.decided)
		}
		if calls, unknown := h.Len(); calls != test.calls || unknown != test.unknown {
			t.Errorf("%v: %d calls, %d unknown, want %d and %d", test.err, calls, unknown, test.calls, test.unknown)
		}
	}
}
