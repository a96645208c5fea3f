package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/raftlog"
)

// Package server checks that a node reads the files of every version.
// That proves nothing about a format which they do not contain.
func TestStoredFilesContainEveryCommandAndTable(t *testing.T) {
	dirs, err := filepath.Glob("../server/testdata/formats/[^.]*")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, dir := range dirs {
		found = append(found, storedParts(t, dir)...)
	}
	for _, part := range allParts() {
		if !slices.Contains(found, part) {
			t.Errorf("the files of no version contain %s: add it to changeEverything in package server, "+
				"and write the files as docs/decisions/0028-fixed-formats.md describes", part)
		}
	}
}

// allParts names all that this binary can store.
// It asks the decoders for their kinds, so a new kind needs no change here.
func allParts() []string {
	parts := []string{fmt.Sprint("command version ", CommandVersion)}
	for kind := range commandDecoders() {
		parts = append(parts, fmt.Sprintf("command %c", kind))
	}
	for number := range protowire.Number(256) {
		var op operation.Operation
		empty := protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), nil)
		if codec.Decode(empty, func(c *codec.Coder) { codec.OperationFields(c, &op) }) == nil {
			parts = append(parts, fmt.Sprintf("%T", op))
		}
		step := restoreStep{id: "id", kind: stepKind(number)}
		if _, err := decodeRestoreStep(codec.Append(nil, step.fields)); err == nil {
			parts = append(parts, fmt.Sprint("restore step ", step.kind))
		}
	}
	empty := store.NewState()
	for table := range empty.Tables() {
		parts = append(parts, table.Name+" in a Raft snapshot", table.Name+" in a checkpoint")
		if table.InBackup {
			parts = append(parts, table.Name+" in a backup")
		}
	}
	return parts
}

// storedParts names what the files of a version contain. Of the log, only the entries after the Raft snapshot count.
func storedParts(t *testing.T, dir string) []string {
	storage, m := openStoredRaft(t, dir), newMachine()
	snapshots, err := storage.Snapshots().List()
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("%s has %d Raft snapshots and the error %v, want one snapshot", dir, len(snapshots), err)
	}
	_, snapshot, err := storage.Snapshots().Open(snapshots[0].ID)
	if err == nil {
		err = m.Restore(snapshot)
	}
	last, lastErr := storage.Log().LastIndex()
	if err := errors.Join(err, lastErr); err != nil {
		t.Fatal(err)
	}
	parts := tablesWithRecords(m.State(), "a Raft snapshot")

	for index := snapshots[0].Index + 1; index <= last; index++ {
		var log raft.Log
		if err := storage.Log().GetLog(index, &log); err != nil {
			t.Fatal(err)
		}
		if m.Apply(&log); log.Type == raft.LogCommand {
			parts = append(parts, entryParts(t, &log)...)
		}
	}
	// Package server checks that it has this state.
	parts = append(parts, tablesWithRecords(m.State(), "a checkpoint")...)

	file, err := os.ReadFile(filepath.Join(dir, "backup.snapshot"))
	backup, _, readErr := readSnapshot(bytes.NewReader(file), store.NewState().Loader())
	if err := errors.Join(err, readErr); err != nil {
		t.Fatal(err)
	}
	return append(parts, tablesWithRecords(backup, "a backup")...)
}

func entryParts(t *testing.T, log *raft.Log) []string {
	entry, err := commandDecoders().entry(log)
	if err != nil {
		t.Fatal(err)
	}
	parts := []string{fmt.Sprint("command version ", entry.version)}
	for _, command := range entry.commands {
		_, _, tagBytes := protowire.ConsumeTag(command.Encode())
		encoded, _ := protowire.ConsumeBytes(command.Encode()[tagBytes:])
		parts = append(parts, fmt.Sprintf("command %c", encoded[0]))
		switch command := command.(type) {
		case restoreStep:
			parts = append(parts, fmt.Sprint("restore step ", command.kind))
		case Write:
			for _, change := range command.Operations {
				parts = append(parts, fmt.Sprintf("%T", change))
			}
		}
	}
	return parts
}

func tablesWithRecords(state store.State, place string) (parts []string) {
	for table, content := range state.Tables() {
		if content.Hash() != (codec.Hash{}) {
			parts = append(parts, table.Name+" in "+place)
		}
	}
	return parts
}

// openStoredRaft opens a copy of the Raft files of a version.
func openStoredRaft(t *testing.T, dir string) *raftlog.Store {
	var content struct {
		RaftID string `json:"raft_id"`
	}
	data := t.TempDir()
	text, err := os.ReadFile(filepath.Join(dir, "content.json"))
	if err := errors.Join(err, json.Unmarshal(text, &content),
		os.CopyFS(data, os.DirFS(filepath.Join(dir, "data")))); err != nil {
		t.Fatal(err)
	}
	storage, err := raftlog.Open(raftlog.Config{
		DataDir: data, RaftID: content.RaftID,
		OnFailure: func(error) {}, Logger: slog.New(slog.DiscardHandler), RaftLogger: hclog.NewNullLogger(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = storage.Close() })
	return storage
}
