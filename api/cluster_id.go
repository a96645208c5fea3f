package api

import (
	"slices"

	"github.com/oklog/ulid/v2"
)

// The id of a cluster is a ULID: a time and 10 random bytes. A recovery makes an id with a later
// time, and keeps the first lineageBytes of the random bytes. So a client can tell from the id
// alone that a cluster descends from the one that it knows, even after several recoveries.
const lineageBytes = 5

// RecoveredClusterID returns a new id for the cluster that is recovered from another one.
func RecoveredClusterID(former string) string {
	old, _ := ulid.Parse(former) // IsRecoveredFrom is false for an invalid id.
	id := ulid.Make()

	// The new id must have a later time than the old one, even if the clock is wrong.
	_ = id.SetTime(max(id.Time(), old.Time()+1))

	entropy := slices.Concat(old.Entropy()[:lineageBytes], id.Entropy()[lineageBytes:])
	_ = id.SetEntropy(entropy) // It fails only for a wrong length.
	return id.String()
}

// IsRecoveredFrom reports whether a cluster was recovered from another one, directly or not.
func IsRecoveredFrom(clusterID, former string) bool {
	id, err := ulid.Parse(clusterID)
	if err != nil {
		return false
	}
	old, err := ulid.Parse(former)
	if err != nil {
		return false
	}
	sameLineage := [lineageBytes]byte(id.Entropy()) == [lineageBytes]byte(old.Entropy())
	return sameLineage && id.Time() > old.Time()
}
