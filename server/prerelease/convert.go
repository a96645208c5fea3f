// Package prerelease converts the data of commit e86f66c4, the last format before 0.1. The two
// formats have the same version numbers, and differ in the history, in the rollout that a policy
// contains, and in some commands of the log.
//
// The state is converted, but the log is not: its entries would have other results today. So a node
// replaces its log with a snapshot of the converted state. A node that was stopped earlier than the
// others then gets the leader's snapshot, and all nodes have the conversion of the same old state.
//
// This package is part of the Muster server. It is not a stable API.
package prerelease

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/raftlog"
)

// ErrUnappliedWrites means that the log has commands that the checkpoint lacks. Other nodes may
// have applied them by the old rules, so this node can neither apply nor drop them.
var ErrUnappliedWrites = errors.New("the node stopped before it had applied its last writes, " +
	"which only the old version can do; nothing was converted. If a majority of the voters is not converted yet, " +
	"start those with the old version, and stop them again while no client writes. " +
	"Otherwise empty this node's data directory, and let it rejoin")

// ConvertDataDir replaces a node's log with a snapshot of its converted checkpoint. The caller must
// then remove the checkpoint. Until it has, an interrupted conversion can be repeated.
func ConvertDataDir(dir, checkpointPath string, log *slog.Logger) (err error) {
	identity, err := membership.OpenIdentity(dir, nil, func(error) {}, log)
	if err != nil {
		return err
	}
	storage, err := raftlog.Open(raftlog.Config{
		DataDir:    dir,
		RaftID:     identity.RaftID(),
		OnFailure:  func(error) {},
		Logger:     log,
		RaftLogger: consensus.RaftLogger(log),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, storage.Close()) }()
	if err := workaround.DeleteReplacedLog(storage.Log(), storage.Snapshots()); err != nil {
		return err
	}
	file, err := checkpoint.Open(checkpointPath)
	if err != nil {
		return err
	}
	return errors.Join(convertLog(file, storage), file.Close())
}

func convertLog(file *checkpoint.File, storage *raftlog.Store) error {
	state, err := file.Read(newLoader(store.NewState().Loader()))
	if err != nil {
		return err
	}
	includesSnapshot, err := storage.Recover(state.Index)
	if err != nil {
		return err
	}
	snapshots, err := storage.Snapshots().List()
	if err != nil {
		return err
	}
	meta := *append(snapshots, new(raft.SnapshotMeta))[0]
	if !includesSnapshot {
		_, content, err := storage.Snapshots().Open(meta.ID)
		if err != nil {
			return err
		}
		state, err = fsm.ReadSnapshot(content, newLoader(store.NewState().Loader()))
		if err := errors.Join(err, content.Close()); err != nil {
			return err
		}
	}

	log := storage.Log()
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	for index := meta.Index + 1; index <= last; index++ {
		var entry raft.Log
		switch err := log.GetLog(index, &entry); {
		case err != nil:
			return err
		case index > state.Index && entry.Type == raft.LogCommand:
			return ErrUnappliedWrites
		case index > state.Index: // The entry stays in the log, because it may not be committed.
		case entry.Type == raft.LogConfiguration:
			meta.Configuration = raft.DecodeConfiguration(entry.Data)
			meta.ConfigurationIndex = index
		default:
			meta.Index = index
			meta.Term = entry.Term
		}
	}

	_, transport := raft.NewInmemTransport("") // Raft uses it only to encode addresses.
	sink, err := storage.Snapshots().Create(
		raft.SnapshotVersionMax, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, transport)
	if err != nil {
		return err
	}
	if err := fsm.WriteSnapshot(sink, state); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	return log.DeleteRange(0, meta.Index)
}

// InspectBackup is [fsm.Inspect] for both formats. If isOld is set, a node accepts the backup only
// after [ConvertBackup]. Nodes do not convert backups, because those of version 0.1 could not follow.
func InspectBackup(from io.Reader) (summary fsm.Summary, isOld bool, err error) {
	var l *loader
	summary, err = fsm.InspectWith(from, func(current *store.Loader) store.RecordLoader {
		l = newLoader(current)
		return l
	})
	return summary, l.hashChange != codec.Hash{}, err
}

// ConvertBackup returns a backup in the current format.
func ConvertBackup(from io.Reader) ([]byte, error) {
	var converted bytes.Buffer
	state, err := fsm.ReadSnapshot(from, newLoader(store.NewState().Loader()))
	if err == nil {
		err = fsm.WriteSnapshot(&converted, state.Backup())
	}
	return converted.Bytes(), err
}

// loader converts old records, and passes all others on.
type loader struct {
	*store.Loader
	history    history.History
	hashChange codec.Hash // from the hash in the header to that of the records that were passed on
}

func newLoader(current *store.Loader) *loader { return &loader{Loader: current} }

// Add implements [store.RecordLoader].
func (l *loader) Add(kind byte, key, value []byte) error {
	const kindHistory, kindPolicy = 'X', 'P'
	var removed codec.Hash
	switch kind {
	case kindHistory:
		var t transition
		err := codec.Decode(value, t.fields)
		hasNames := t.Service != "" && t.ID != ""
		if err != nil || !hasNames {
			break // It has the current format, or is corrupted.
		}
		removed.AddBytes([]byte("#transition\x00"), key, value)
		l.hashChange.RemoveAll(removed)
		if record := t.convert(); record != nil {
			l.history = l.history.Add(record)
		}
		return nil
	case kindPolicy:
		removed.AddBytes([]byte("#policy\x00"), value)
		l.hashChange.RemoveAll(removed)
		value = withoutRollout(value)
		l.hashChange.AddBytes([]byte("#policy\x00"), value)
	}
	return l.Loader.Add(kind, key, value)
}

// Finish implements [store.RecordLoader]. The old hash still proves that no record is missing.
func (l *loader) Finish(h store.Header) (store.State, error) {
	var hash codec.Hash
	stored, _ := hex.DecodeString(h.StateHash) // A wrong hash fails below.
	copy(hash[:], stored)
	hash.AddAll(l.hashChange)
	h.StateHash = hash.String()
	state, err := l.Loader.Finish(h)
	if err == nil && l.history.Len() > 0 {
		store.Set(&state, l.history)
	}
	return state, err
}

// withoutRollout removes the old rollout from a policy. Its effect stays, because the split has the
// shares of the canary and of the rejected and the replaced versions.
func withoutRollout(policy []byte) []byte {
	const rolloutField = 13 // the last one
	if codec.Decode(policy, func(c *codec.Coder) { codec.PolicyFields(c, new(registry.Policy)) }) == nil {
		return policy
	}
	for at := 0; ; {
		number, _, size := protowire.ConsumeField(policy[at:])
		if size < 0 {
			return policy // It is corrupted.
		}
		if number == rolloutField {
			return policy[:at]
		}
		at += size
	}
}

// transition is the only type of record in the old history. Its details are text.
type transition struct {
	history.Transition
	rule, stage     int
	check, evidence string
	seenBy          []string
	changes         []textChange
	incident        *history.Incident
}

type textChange struct{ field, old, new string }

func (t *transition) fields(c *codec.Coder) {
	codec.String(c, 1, "service", &t.Service)
	codec.String(c, 2, "id", &t.ID)
	codec.Number(c, 3, "index", &t.Index)
	codec.Number(c, 4, "time", &t.Time)
	codec.Enum(c, 5, "from", &t.From, history.NumConditions)
	codec.Enum(c, 6, "to", &t.To, history.NumConditions)
	codec.Number(c, 7, "rule", &t.rule)
	codec.Number(c, 8, "term", &t.Term)
	codec.String(c, 9, "check", &t.check)
	codec.Optional(c, 10, "cause", new(*struct{}), func(*struct{}) {
		codec.String(c, 1, "evidence", &t.evidence)
		codec.Strings(c, 2, "seen_by", &t.seenBy)
	})
	codec.Optional(c, 11, "by", &t.By, func(by *codec.Client) { by.Fields(c) })
	codec.List(c, 12, "changes", &t.changes, func(change *textChange) {
		codec.String(c, 1, "field", &change.field)
		codec.String(c, 2, "old", &change.old)
		codec.String(c, 3, "new", &change.new)
	})
	codec.Bool(c, 13, "truncated", &t.Truncated)
	codec.String(c, 14, "version", &t.Version)
	codec.String(c, 15, "address", &t.Address)
	codec.Number(c, 16, "stage", &t.stage)
	codec.Optional(c, 17, "incident", &t.incident, func(i *history.Incident) { i.Fields(c) })
}

// The old numbers. Rules and stages that are not listed have no equivalent.
const rulePolicy, ruleRollout = 13, 16

var (
	causeOfRule = map[int]history.CauseCode{
		1: history.CauseRegistered, 2: history.CauseDeregistered, 3: history.CauseReported,
		4: history.CauseMaintenance, 5: history.CauseLeaseExpired, 6: history.CauseLeaseRevived,
		7: history.CauseLeaseReaped, 8: history.CauseCheckPassed, 9: history.CauseCheckFailed,
		10: history.CauseCheckTimeout, 11: history.CauseRestored, 12: history.CauseHost,
		14: history.CauseCheckNotRun, 15: history.CauseExited,
	}
	stages = map[int]history.Stage{1: history.StageStarted, 3: history.StagePromoted, 4: history.StageRolledBack}

	identityText = regexp.MustCompile(`^(?:token|operator) (.*?)(?: \((\w+)\))?$`)
	exitText     = regexp.MustCompile(`^(?:status (\d+)|killed by (SIG\w+))$`)
	periodText   = regexp.MustCompile(`\d[\w.]*`)
)

// convert returns the record of the transition, or nil if there is no typed equivalent.
func (t *transition) convert() history.Record {
	if t.By != nil {
		if match := identityText.FindStringSubmatch(t.By.Name); match != nil {
			t.By.Name = match[1]
			t.By.TokenID = match[2]
		}
	}
	changes := typedChanges(t.changes)
	lostAllChanges := len(changes) == 0 && len(t.changes) > 0
	switch {
	case t.incident != nil && t.incident.Service == t.Service:
		return &history.IncidentChange{Header: t.Header, Incident: *t.incident}
	case t.rule == ruleRollout && stages[t.stage] != 0:
		return &history.RolloutChange{Header: t.Header, Version: t.Version, Stage: stages[t.stage]}
	case t.rule == rulePolicy && !lostAllChanges:
		return &history.PolicyChange{Header: t.Header, Deleted: t.evidence == "deleted", Changes: changes}
	}

	t.Cause = t.cause(changes)
	saysNothing := lostAllChanges && t.From == t.To && !t.Cause.NewProcess
	if t.Cause.Code == 0 || saysNothing {
		return nil
	}
	return new(t.Transition)
}

func (t *transition) cause(changes []history.FieldChange) *history.Cause {
	c := &history.Cause{Code: causeOfRule[t.rule], Check: t.check, SeenBy: t.seenBy, Changes: changes}
	c.NewProcess = slices.Contains(t.changes, textChange{field: "registration_id"})
	exit := exitText.FindStringSubmatch(t.evidence)
	switch {
	case c.Code == history.CauseExited && exit != nil:
		c.Exit = &history.Exit{Status: number(exit[1]), Signal: exit[2], Count: 1, First: t.Time}
	case c.Code == history.CauseExited:
		c.Code = history.CauseDeregistered
		c.Text = t.evidence
	case c.Code == history.CauseLeaseExpired, c.Code == history.CauseLeaseReaped:
		c.Period = duration(periodText.FindString(t.evidence))
		if strings.HasSuffix(t.evidence, "leader") {
			c.Since = operation.SinceElection
		} else if strings.HasSuffix(t.evidence, "unreachable") {
			c.Since = operation.SinceNodeLost
		}
	case c.Code != history.CauseLeaseRevived:
		c.Text = t.evidence
	}
	return c
}

// typedChanges converts the changes whose texts still have all facts.
func typedChanges(changes []textChange) (typed []history.FieldChange) {
	for _, c := range changes {
		if c.field == "checks" || c.field == "routes" {
			typed = append(typed, history.FieldChange{Field: history.Field(c.field)})
		}
		old, oldIsWhole := valuesOf(c.field, c.old)
		next, nextIsWhole := valuesOf(c.field, c.new)
		all := maps.Clone(old)
		maps.Copy(all, next)
		for _, path := range slices.Sorted(maps.Keys(all)) {
			if oldIsWhole && nextIsWhole && old[path] != next[path] {
				field, key, _ := strings.Cut(path, " ")
				typed = append(typed, history.FieldChange{
					Field: history.Field(field), Key: key, Old: old[path], New: next[path],
				})
			}
		}
	}
	return typed
}

// valuesOf parses the text of a field. The keys of the result are "FIELD" or "FIELD KEY". A list is
// not whole if the old version may have cut it off.
func valuesOf(field, text string) (values map[string]any, isWhole bool) {
	const maxTagsBytes, maxPolicyBytes = 45, 253 // the old limits, less a character that was cut
	values = map[string]any{}
	switch metadataKey, isMetadata := strings.CutPrefix(field, "metadata."); {
	case field == "access":
		state, callers, _ := strings.Cut(strings.TrimSuffix(text, ": nobody"), ": ")
		values["access.enforce"] = state == "enforced"
		for caller := range strings.FieldsSeq(strings.ReplaceAll(callers, ",", "")) {
			values["access.allow "+caller] = true
		}
	case text == "":
	case field == "tags":
		for tag := range strings.SplitSeq(text, ",") {
			values["tags "+tag] = true
		}
		return values, len(text) < maxTagsBytes
	case field == "split":
		for share := range strings.SplitSeq(strings.TrimSuffix(text, "%"), "% ") {
			version, percent, _ := strings.CutLast(share, "=")
			values["split "+strings.TrimPrefix(version, `""`)], _ = strconv.ParseFloat(percent, 64)
		}
	case isMetadata:
		values["metadata "+metadataKey] = text
	case field == "port", field == "weight", field == "retries":
		values[field] = number(text)
	case field == "identity":
		values[field] = text == "true"
	case strings.HasPrefix(field, "lease."), strings.HasSuffix(field, "timeout"):
		if d := duration(text); d != 0 {
			values[field] = d
		}
	default:
		values[field] = text
	}
	return values, len(text) < maxPolicyBytes
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

func duration(text string) registry.Duration {
	d, _ := time.ParseDuration(text)
	return registry.Duration(d)
}
