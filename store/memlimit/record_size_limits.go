// Package memlimit limits the memory for what a node keeps about the past, such as the history of
// instances that are gone. It also divides the memory limit of a node; see [Node].
//
// A size limit depends only on the number of registered instances, as the estimates in
// docs/explanation/scaling.md do. It never depends on the settings or the machine of a node,
// because all nodes must remove the same records from the replicated state. For the same reason,
// the size of a record is an estimate: a constant plus the length of its strings. A change of such
// a limit or estimate changes the hash of the state; see fsm.CommandVersion.
package memlimit

// Records is the size limit for one kind of record.
type Records int

// The size limits. All up to Maintenances are for the replicated state.
const (
	Transitions    Records = iota // changes of conditions and policies in the history
	Updates                       // other changes of instances in the history
	FailedStarts                  // of processes that were never registered, in the history
	Rollouts                      // in the history
	Incidents                     // in the history
	Failovers                     // in the history
	ClusterChanges                // in the history
	Idempotency                   // results of writes with an idempotency key
	Maintenances                  // of deregistered instances
	ChangeLogs                    // earlier versions of instances, for watches
	CallReports
	ListenerReports
)

// MaxInstances is the number of instances beyond which the size limits do not grow.
const MaxInstances = 100_000

// Bytes returns the limit for a registry with a number of instances.
func (r Records) Bytes(instances int) int {
	limit := [...]struct{ base, perInstance int }{
		Transitions:     {5 << 20, 512},
		Updates:         {1 << 20, 128},
		FailedStarts:    {256 << 10, 0},
		Rollouts:        {1792 << 10, 0},
		Incidents:       {1536 << 10, 0},
		Failovers:       {384 << 10, 0},
		ClusterChanges:  {128 << 10, 0},
		Idempotency:     {12 << 20, 256}, // enough for 5,000 writes per second during the SDK's timeout of 10 s
		Maintenances:    {2 << 20, 0},
		ChangeLogs:      {4 << 20, 1024},
		CallReports:     {3 << 20, 384},
		ListenerReports: {3 << 20, 1024},
	}[r]
	return limit.base + limit.perInstance*min(instances, MaxInstances)
}
