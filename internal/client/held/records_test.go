package held

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/registry"
)

func withVersion(version string) *registry.Instance {
	return &registry.Instance{Service: "web", Metadata: map[string]string{"version": version}}
}

func TestOnlyTheNewestRecordsAreKept(t *testing.T) {
	records := RecordsBeside(filepath.Join(t.TempDir(), "cache"))
	for n := range maxRecords + 1 {
		own := withVersion(fmt.Sprint("../", n))
		if err := records.Set(own, registry.RolloutRunning); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(records.path(own), time.Time{}, time.Unix(int64(n), 0)); err != nil {
			t.Fatal(err)
		}
	}
	for version, want := range map[string]registry.RolloutState{"../0": "", "../1": registry.RolloutRunning} {
		if got := records.load(withVersion(version)); got != want {
			t.Errorf("version %s is %q, want %q", version, got, want)
		}
	}
}

func TestDamagedRecordStillHolds(t *testing.T) {
	records, own := Records{t.TempDir()}, withVersion("2")
	if err := os.WriteFile(records.path(own), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := records.load(own); got != registry.RolloutRolledBack {
		t.Errorf("got %q, want that the version counts as rejected", got)
	}
}
