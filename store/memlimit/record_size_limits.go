// Package memlimit limits how much memory a node uses for historical data, such as the history of
// deregistered instances. It also divides the node's overall memory limit into budgets; see [Node].
//
// Historical data is replicated, so every node must evict the same records. To guarantee this:
//
//   - The limits depend only on the number of registered instances, not on a node's configuration
//     or hardware.
//   - Record sizes are estimated rather than measured. The estimate is a constant plus the length
//     of the record's strings.
//
// Changing a limit or an estimate changes the hash of the replicated state. Read the documentation
// of fsm.CommandVersion before making such a change.
//
// See docs/explanation/scaling.md for the expected memory usage.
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
