package store

import (
	"reflect"
	"testing"

	"github.com/musterhq/muster/store/codec"
)

func TestTablesAreDistinctAndBeginEmpty(t *testing.T) {
	used := map[any]bool{byte('H'): true, byte('T'): true, "meta": true}
	s := NewState()
	for table, content := range s.Tables() {
		for _, id := range []any{table.Kind, table.Name, reflect.TypeOf(content)} {
			if used[id] {
				t.Errorf("table %s shares %v, want a kind, a name and a type of its own", table.Name, id)
			}
			used[id] = true
		}
		if table.OnRestore == Replace && !table.InBackup {
			t.Errorf("a restore replaces table %s, so backups must contain it", table.Name)
		}
		if hash := content.Hash(); hash != (codec.Hash{}) {
			t.Errorf("the empty table %s has the hash %s, want zero", table.Name, hash)
		}
		for segment := range content.Segments() {
			for key := range segment.Records {
				t.Errorf("the empty table %s has the record %q, want none", table.Name, key)
			}
		}
	}
}
