package membership

import (
	"slices"
	"time"

	"github.com/musterhq/muster/cluster/peer"
)

// A node that lost its disk comes back with the same name and a new Raft id. It joins as a new
// member beside the old one. When the new member has its vote, the old member is removed. Nothing
// must be stored for that, because the configuration has the names. In the configuration, only a
// new member can share the name of a member that is gone: a renamed member does not get such a
// name; see [updated].

// nameTaken reports whether another reachable member has the name of the nonvoter at a position.
// Two voters must not have the same name. Of two nonvoters, the one that joined first can get a
// vote.
func nameTaken(members peer.View, position int) bool {
	for i, other := range members {
		if other.Name != members[position].Name {
			continue
		}
		reachable := time.Since(other.RespondedAt) < replaceAfter
		hasPrecedence := other.Voter || i < position
		if reachable && hasPrecedence {
			return true
		}
	}
	return false
}

// isReplaced reports whether an unreachable member without a vote was replaced: a voter or a read
// replica with the same name responds.
func isReplaced(members peer.View, e peer.Entry) bool {
	if e.Voter || e.FailingFor < replaceAfter {
		return false
	}
	return slices.ContainsFunc(members, func(other peer.Entry) bool {
		hasFinalRole := other.Voter || other.Status.NonVoter
		isReplacement := other.Name == e.Name && other.Responds()
		return isReplacement && hasFinalRole
	})
}

// updated returns a member with the address, name and command version of its status. It keeps the
// old name while the new one belongs to another member, unless that member has a new name as well,
// for example because two nodes swap their names.
func updated(members peer.View, e peer.Entry) peer.Member {
	to := e.Member
	to.PeerAddr = e.Status.PeerAddr
	to.CommandVersion = e.Status.CommandVersion

	nameInUse := slices.ContainsFunc(members, func(other peer.Entry) bool {
		renamed := other.Responds() && other.Status.Name != other.Name
		return other.Name == e.Status.Name && !renamed
	})
	if !nameInUse {
		to.Name = e.Status.Name
	}
	return to
}
