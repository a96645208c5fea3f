package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/store/catalog"
)

func TestInspect(t *testing.T) {
	m := populated(t, 7, 25)
	b := backupOf(t, m)
	backup, err := m.Backup()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Inspect(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	want := Summary{
		Format: 1, ClusterID: "test-cluster", Index: 31, Term: 1, StateHash: backup.state.Hash().String(),
		Instances: 25,
		Services: []catalog.ServiceSummary{
			{Name: "service-00000", Index: 16, Instances: 10},
			{Name: "service-00001", Index: 26, Instances: 10},
			{Name: "service-00002", Index: 31, Instances: 5},
		},
		Bytes: int64(len(b)), SHA256: sha256.Sum256(b), MinVersion: 1,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("summary (-want +got):\n%s", diff)
	}
}

func TestBackupIsDeterministic(t *testing.T) {
	m := populated(t, 1, 25)
	backup, err := m.Backup()
	if err != nil {
		t.Fatal(err)
	}
	one := backupOf(t, m)
	mustApply(t, m, entryOf(100, writeOf(registerOp("later", "i0", "1"))))
	var other bytes.Buffer
	n, err := backup.WriteTo(&other)
	if err != nil || n != int64(other.Len()) || !bytes.Equal(one, other.Bytes()) {
		t.Errorf("the second time: %d bytes counted, %d written, error %v; want the same bytes as the first time", n,
			other.Len(), err)
	}
}

func TestInspectReturnsErrorsOfSource(t *testing.T) {
	broken := errors.New("the disk is out")
	b := backupOf(t, populated(t, 1, 3))
	for _, cut := range []int{0, 5, len(b) - 5, len(b)} {
		if _, err := Inspect(io.MultiReader(bytes.NewReader(b[:cut]), iotest.ErrReader(broken))); !errors.Is(err,
			broken) {
			t.Errorf("after %d bytes: error %v; want the error of the source", cut, err)
		}
	}
}

func TestBackupDoesNotContainStagedRestore(t *testing.T) {
	m := populated(t, 1, 5)
	apply(t, m, 10, stepsOf("r", backupOf(t, m), 300)...)
	apply(t, m, 50, stepsOf("s", backupOf(t, m), 300)[:2]...)
	summary, err := Inspect(bytes.NewReader(backupOf(t, m)))
	if err != nil {
		t.Fatal(err)
	}
	if summary.Index != m.Applied() || summary.Instances != 5 || summary.ClusterID != "test-cluster" {
		t.Errorf("the backup: %+v; want 5 instances of test-cluster at the applied index", summary)
	}
	without := newMachine()
	if err := without.Restore(io.NopCloser(bytes.NewReader(backupOf(t, m)))); err != nil {
		t.Fatal(err)
	}
	if hash := without.current.Load().Restore().Hash(); hash != [32]byte{} {
		t.Error("a restore has come with the backup")
	}
	if fmt.Sprint(instancesOf(without)) != fmt.Sprint(instancesOf(m)) {
		t.Error("the backup holds other instances")
	}
}
