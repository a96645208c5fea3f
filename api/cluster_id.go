package api

import "github.com/oklog/ulid/v2"

// The id of a cluster is a ULID: a time and 10 random bytes. A recovery makes an id with a later time, and keeps the
// first lineageBytes of the random ones. So every node of the new cluster tells clients with its id alone where it
// comes from, even after several recoveries.
const lineageBytes = 5

// RecoveredClusterID returns a new id for the cluster that is recovered from another one.
func RecoveredClusterID(former string) string {
	old, _ := ulid.Parse(former) // IsRecoveredFrom is false for an invalid id.
	id := ulid.Make()
	_ = id.SetTime(max(id.Time(), old.Time()+1))                                            // The clock may be wrong.
	_ = id.SetEntropy(append(old.Entropy()[:lineageBytes], id.Entropy()[lineageBytes:]...)) // It has the right length.
	return id.String()
}

// IsRecoveredFrom reports whether a cluster was recovered from another one, directly or not.
func IsRecoveredFrom(clusterID, former string) bool {
	id, err := ulid.Parse(clusterID)
	old, oldErr := ulid.Parse(former)
	return err == nil && oldErr == nil && id.Time() > old.Time() && [lineageBytes]byte(id.Entropy()) == [lineageBytes]byte(old.Entropy())
}
