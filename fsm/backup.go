package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"io"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

// Backup is a snapshot for an operator.
type Backup struct{ state store.State }

// Backup returns the newest state with only the tables that backups contain.
// It returns the error of [Machine.Healthy].
func (m *Machine) Backup() (Backup, error) {
	if err := m.Healthy(); err != nil {
		return Backup{}, err
	}
	return Backup{m.State().Backup()}, nil
}

// Index returns the index of the state.
func (b Backup) Index() uint64 { return b.state.Index }

// WriteTo writes the snapshot, for [Inspect] and [Restore]. It always writes the same bytes.
func (b Backup) WriteTo(to io.Writer) (int64, error) {
	counter := &countingWriter{to: to}
	err := WriteSnapshot(counter, b.state)
	return counter.bytes, err
}

type countingWriter struct {
	to    io.Writer
	bytes int64
}

func (w *countingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.bytes += int64(n)
	return n, err
}

// Summary describes a snapshot.
type Summary struct {
	Format    int                      `json:"format"`
	ClusterID string                   `json:"cluster_id"`
	Index     uint64                   `json:"index"`
	Term      uint64                   `json:"term"`
	StateHash string                   `json:"state_hash"`
	Instances int                      `json:"instances"`
	Services  []catalog.ServiceSummary `json:"services"` // sorted by name
	Tokens    int                      `json:"tokens"`
	Bytes     int64                    `json:"bytes"`
	SHA256    Checksum                 `json:"sha256"` // of all bytes

	// AutoRollouts has the sorted services with automatic rollouts.
	AutoRollouts []string `json:"auto_rollouts,omitempty"`

	// MinVersion is the lowest command version that a node must support to load the instances.
	MinVersion int `json:"-"`
}

// Checksum is a SHA-256.
type Checksum [sha256.Size]byte

// String returns the checksum in hexadecimal digits.
func (c Checksum) String() string { return hex.EncodeToString(c[:]) }

// MarshalText returns the checksum in hexadecimal digits.
func (c Checksum) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// Inspect reads a whole snapshot and verifies it. The error says what is wrong with it. Inspect
// does not keep the instances in memory.
func Inspect(from io.Reader) (Summary, error) {
	return InspectWith(from, func(l *store.Loader) store.RecordLoader { return l })
}

// InspectWith is like [Inspect], but reads the records with a wrapper of its loader.
func InspectWith(from io.Reader, wrap func(*store.Loader) store.RecordLoader) (Summary, error) {
	sum := sha256.New()
	counter := &countingWriter{to: sum}
	loader := store.NewState().Loader()
	minVersion := 1
	// With a visitor, the loader validates the instances, and drops them.
	loader.Registry.Visit = func(i *registry.Instance) { minVersion = max(minVersion, minVersionOf(i)) }
	state, h, err := readSnapshot(io.TeeReader(from, counter), wrap(loader))
	if err != nil {
		return Summary{}, err
	}
	var autoRollouts []string
	for p := range state.Registry.Policies() {
		if p.RolloutDuration() > 0 {
			autoRollouts = append(autoRollouts, p.Service)
		}
	}
	return Summary{
		Format:       h.Format,
		ClusterID:    h.ClusterID,
		Index:        h.Index,
		Term:         h.Term,
		StateHash:    h.StateHash,
		Instances:    h.Instances,
		Services:     loader.Registry.Services(),
		Tokens:       state.Tokens().Len(),
		Bytes:        counter.bytes,
		SHA256:       Checksum(sum.Sum(nil)),
		AutoRollouts: autoRollouts,
		MinVersion:   minVersion,
	}, nil
}
