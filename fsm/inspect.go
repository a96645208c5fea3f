package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"io"

	"github.com/musterhq/muster/registry"
)

// Summary describes a snapshot.
type Summary struct {
	Format    int              `json:"format"`
	ClusterID string           `json:"cluster_id"`
	Index     uint64           `json:"index"`
	Term      uint64           `json:"term"`
	StateHash string           `json:"state_hash"`
	Instances int              `json:"instances"`
	Services  []ServiceSummary `json:"services"` // sorted by name
	Bytes     int64            `json:"bytes"`
	SHA256    Checksum         `json:"sha256"` // of all bytes
}

// ServiceSummary describes a service in a snapshot.
type ServiceSummary struct {
	Name      string `json:"name"`
	Index     uint64 `json:"index"` // of the last change
	Instances int    `json:"instances"`
}

// Checksum is a SHA-256.
type Checksum [sha256.Size]byte

// String returns the checksum in hexadecimal digits.
func (c Checksum) String() string { return hex.EncodeToString(c[:]) }

// MarshalText returns the checksum in hexadecimal digits.
func (c Checksum) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// Inspect reads a whole snapshot and verifies it. The error says what is wrong with it. The memory that Inspect needs is
// limited, whatever the bytes are.
func Inspect(from io.Reader) (Summary, error) {
	sum := sha256.New()
	counter := &countingWriter{to: sum}
	services := []ServiceSummary{}
	r, err := readStream(io.TeeReader(from, counter), func(i *registry.Instance, service snapshotService) {
		if n := len(services); n == 0 || services[n-1].Name != i.Service {
			services = append(services, ServiceSummary{Name: i.Service, Index: service.Index})
		}
		services[len(services)-1].Instances++
	})
	if err != nil {
		return Summary{}, err
	}
	return Summary{
		Format: r.header.Format, ClusterID: r.header.ClusterID, Index: r.header.Index, Term: r.header.Term,
		StateHash: r.header.StateHash, Instances: r.instances, Services: services,
		Bytes: counter.bytes, SHA256: Checksum(sum.Sum(nil)),
	}, nil
}
