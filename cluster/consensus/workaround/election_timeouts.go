package workaround

import "time"

// The timeouts of Raft, before the multiplier.
const (
	// HeartbeatTimeout is how long a follower waits for its leader at least.
	HeartbeatTimeout = 500 * time.Millisecond

	// ElectionTimeout is how long a candidate waits for votes at least.
	ElectionTimeout = 500 * time.Millisecond

	// LeaderLeaseTimeout is how long a leader waits for a majority before it steps down. Raft
	// counts a pause of the leader's own process too (hashicorp/raft 634). With a shorter timeout,
	// the leader would step down although no follower has given up on it.
	LeaderLeaseTimeout = HeartbeatTimeout
)
