package apiclient

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
)

// replacedAfter is how long another cluster must respond at a configured address before the client
// takes it for the replacement of its own. A name may still have the address of a node that is
// gone, and another cluster may have got that address.
const replacedAfter = 30 * time.Second

// otherCluster is a cluster that has responded to a client at a configured address.
type otherCluster struct {
	id       string
	endpoint *endpoint
}

// chooseCluster decides whether the client switches to one of the other clusters, which have
// responded while all nodes have failed. It returns the endpoint of that cluster, or nil. The
// client does not wait for a cluster that was recovered from its own, because its leases run there.
func (s *session) chooseCluster(others []otherCluster) *endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range others {
		if api.IsRecoveredFrom(other.id, s.cluster) {
			return s.switchTo(other)
		}
	}
	i := slices.IndexFunc(others, func(o otherCluster) bool { return o.id != s.cluster })
	switch {
	case i < 0:
	case s.assumed:
		return s.switchTo(others[i])
	case s.other != others[i].id:
		s.other = others[i].id
		s.otherSince = time.Now()
	case time.Since(s.otherSince) >= replacedAfter:
		s.replacedAt = time.Now()
		return s.switchTo(others[i])
	}
	return nil
}

// switchTo makes another cluster that of the session. The caller must hold s.mu.
func (s *session) switchTo(other otherCluster) *endpoint {
	s.cluster = other.id
	s.assumed = false
	s.index = 0
	s.other = ""
	return other.endpoint
}

// ReplacedAt returns when the client has last switched to a cluster that does not have the data of
// the one before. It is the zero time if that has not happened.
func (c *Client) ReplacedAt() time.Time {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.session.replacedAt
}

// ErrClusterMismatch is returned if a node belongs to another cluster than the one that the client
// uses.
var ErrClusterMismatch = errors.New("cluster mismatch")

type clusterMismatchError struct{ node, actual, expected string }

func (e *clusterMismatchError) Error() string {
	return fmt.Sprintf("%v: %s belongs to cluster %s, but this client expects cluster %s",
		ErrClusterMismatch, e.node, e.actual, e.expected)
}

func (e *clusterMismatchError) Is(target error) bool { return target == ErrClusterMismatch }
