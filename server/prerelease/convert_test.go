package prerelease

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// Package server converts real files. These are the texts that those files lack.
func TestTypedChanges(t *testing.T) {
	const cutOff = "aaaaaaaaaaaaaaaaaaaaaaa,bbbbbbbbbbbbbbbbbbbbbbbb"
	for change, want := range map[textChange]string{
		{"identity", "false", "true"}:                 "[{identity  false true}]",
		{"lease.ttl", "0s", "1m30s"}:                  "[{lease.ttl  <nil> 1m30s}]",
		{"metadata.a b", "1", ""}:                     "[{metadata a b 1 <nil>}]",
		{"metadata.timeout", "", "0s"}:                "[{metadata timeout <nil> 0s}]",
		{"checks", "", ""}:                            "[{checks  <nil> <nil>}]",
		{"split", `""=10% a=b=0%`, `""=10% a=b=0.5%`}: "[{split a=b 0 0.5}]",
		{"split", "", `""=10%`}:                       "[{split  <nil> 10}]",
		{"access", "enforced: nobody", ""}:            "[{access.enforce  true false}]",
		{"access", "enforced: a, b", "enforced: a"}:   "[{access.allow b true <nil>}]",
		{"tags", "a", cutOff}:                         "[]",
		{"…", "", ""}:                                 "[]",
	} {
		if got := fmt.Sprint(typedChanges([]textChange{change})); got != want {
			t.Errorf("%q: got %s, want %s", change, got, want)
		}
	}
}

func TestCauses(t *testing.T) {
	const expired, exited = 5, 15
	causeOf := func(rule int, evidence string) *history.Cause {
		return (&transition{rule: rule, evidence: evidence}).convert().(*history.Transition).Cause
	}
	for want, suffix := range map[operation.PeriodStart]string{
		operation.SinceHeartbeat: "",
		operation.SinceElection:  " since this node became the leader",
		operation.SinceNodeLost:  " since the node that forwarded the last one became unreachable",
	} {
		evidence := "no heartbeat for 1.5s" + suffix
		if c := causeOf(expired, evidence); c.Period.String() != "1.5s" || c.Since != want {
			t.Errorf("%q: got %s since %s, want 1.5s since %s", evidence, c.Period, c.Since, want)
		}
	}
	if got := causeOf(exited, "killed by SIGKILL").Exit.Exit; got != (registry.Exit{Signal: "SIGKILL"}) {
		t.Errorf("got the exit %+v, want SIGKILL", got)
	}
	if c := causeOf(exited, "out of tea"); c.Code != history.CauseDeregistered || c.Text != "out of tea" {
		t.Errorf("got %+v, want a deregistration with the client's text", c)
	}
}

// A record that the conversion writes but a node can't load would keep the node from starting.
func FuzzConvertedRecordsLoad(f *testing.F) {
	archive, err := zip.OpenReader("../testdata/prerelease/e86f66c4.zip")
	if err != nil {
		f.Fatal(err)
	}
	defer archive.Close()
	paths, _ := fs.Glob(archive, "n2/raft/snapshots/*/state.bin")
	snapshot, err := archive.Open(paths[0])
	if err != nil {
		f.Fatal(err)
	}
	records := codec.NewReader(snapshot, 1<<20)
	for record, err := records.Next(); err == nil; record, err = records.Next() {
		const keyEnd = 10 // the kind, the length of the key, and a number
		if record[0] == 'X' {
			f.Add(bytes.Clone(record[keyEnd:]))
		}
	}

	f.Fuzz(func(t *testing.T, record []byte) {
		l := newLoader(store.NewState().Loader())
		_ = withoutRollout(record)
		if l.Add('X', make([]byte, 8), record) != nil {
			return
		}
		for segment := range l.history.Segments() {
			for key, value := range segment.Records {
				if _, err := (history.History{}).Load(key, value); err != nil {
					t.Error(err)
				}
			}
		}
	})
}
