package registrar

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

func TestCopyIDsAreValidAndDiffer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		id := rapid.OneOf(rapid.String(), rapid.StringMatching(`[a./ :]{0,200}`)).Draw(t, "id")
		ids := map[string]bool{
			CopyID("consul:a", id+" ", "n"): true,
			CopyID("consul:a", id+"-", "n"): true,
			CopyID("consul:a", id+":", "n"): true,
			CopyID("consul:a", id, ":n"):    true,
			CopyID("consul:a", id, ":m"):    true,
			CopyID("consul:b", id, ":m"):    true,
		}
		if len(ids) != 6 {
			t.Fatalf("some of six IDs are equal: %v", ids)
		}
		for id := range ids {
			if !registry.ValidName(id) {
				t.Fatalf("%q is invalid", id)
			}
		}
	})
}

func TestCopiesOutliveTheirSync(t *testing.T) {
	withFixture(t, func(f *fixture) {
		h := f.start("consul:dc1")
		h.set("a:1")
		f.want(moment, "a:1")
		h.stop()
		f.want(15*time.Minute-time.Second, "a:1")
		f.want(time.Minute, "a:1!")
		f.want(10*time.Minute, "")
	})
}

func TestCopyGivesWayToAContainerButNotToAnotherCopy(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start("consul:dc1").set("copy:1")
		f.want(moment, "copy:1")
		f.start("kubernetes:prod").set("later:1")
		docker := f.start("docker:h")
		docker.set("container:1")
		f.want(moment, "container:1 copy:1")
		f.want(30*time.Second, "container:1")
	})
}

func TestCopyStaysUntilItsReplacementIsHealthy(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start("consul:dc1").set("copy:1")
		f.want(moment, "copy:1")
		own := registry.Instance{Service: "web", ID: "own", Address: "127.0.0.1", Port: 1}
		own.Checks = []registry.Check{{Name: "up", Type: registry.CheckTTL, TTL: registry.Duration(time.Hour)}}
		f.must(apiclient.Do(f.Context(), f.client, apiclient.Register(own)))
		f.want(time.Minute, "copy:1 own:1!")

		report := func(status registry.Status) {
			call := apiclient.ReportHealth("web", "own", api.HealthReport{Check: "up", Status: status})
			f.must(apiclient.Do(f.Context(), f.client, call))
		}
		report(registry.Unhealthy)
		f.want(time.Minute, "copy:1 own:1!")
		report(registry.Healthy)
		f.want(30*time.Second, "own:1")
		report(registry.Unhealthy)
		f.want(time.Minute, "own:1!")
		f.must(apiclient.Do(f.Context(), f.client, apiclient.Deregister("web", "own", 0)))
		f.want(30*time.Second, "copy:1")
	})
}

func TestTwoSyncsThatRaceLogNoError(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.latency = time.Millisecond // Both read before either writes.
		first, second := f.start("consul:dc1"), f.start("consul:dc1")
		for _, list := range []string{"a:1 b:2", "a:1"} {
			first.set(list)
			second.set(list)
			f.want(moment, list)
		}
		f.wantWrites(4)
		if strings.Contains(f.log.String(), "ERROR") {
			f.Errorf("got an error in the log:\n%s", &f.log)
		}
	})
}

func TestManyServicesAreCopiedOverASlowLink(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.latency = 100 * time.Millisecond
		entries := entriesOf("consul:dc1", strings.Repeat("a:1 ", 600))
		for n := range entries[1:] {
			entries[n].Instance.Service = fmt.Sprint("s", n)
		}
		f.start("consul:dc1").update(entries, nil)
		f.want(10*time.Second, "a:1")
	})
}

// JSON needs six bytes for a "<", so these two instances do not fit into one request.
func TestLargeInstancesAreWrittenInSeveralBatches(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var plan Plan
		for _, e := range entriesOf("consul:dc1", "a:1 b:2") {
			for n := range 16 {
				e.Instance.Tags = append(e.Instance.Tags, fmt.Sprint(n, strings.Repeat("<", 4_090)))
			}
			plan = append(plan, Change{Action: Register, Entry: e})
		}
		for n := range 63 {
			plan[1].Instance.Metadata[fmt.Sprint(n)] = strings.Repeat("<", 1_024)
		}
		f.must(nil, Write(f.Context(), f.syncs, plan))
		f.wantWrites(2)
		f.want(0, "a:1 b:2")
	})
}
