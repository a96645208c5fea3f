package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"
)

const (
	// sessionWait is how long a node may wait until it has reached the index that the session has seen. It is shorter
	// than localTimeout, so that a node that is behind can say so.
	sessionWait = time.Second

	// If only nodes of another cluster answer, the client moves to that cluster, because its own may have been
	// recovered under a new id. Writes move later, because a write to the wrong cluster does harm.
	readsMoveAfter  = 3 * time.Second
	writesMoveAfter = 30 * time.Second
)

// session remembers which cluster a client uses. It sends writes only to that cluster. If the session is enabled, it
// also keeps reads in the cluster and ensures that they never show older data than the client has already seen.
type session struct {
	enabled bool

	mu      sync.Mutex
	cluster string // used by reads; empty before the first answer, or if the session is disabled
	index   uint64 // highest index seen
	written uint64 // highest index of the client's own writes

	// The other cluster that answered reads, and since when the client's own cluster has not.
	otherCluster      string
	readsRefusedSince time.Time

	writeCluster       string    // used by writes; empty before the first answer
	writesRefusedSince time.Time // by another cluster, while writeCluster has not answered
}

// requirement is what a call requires of the node that answers it.
type requirement struct {
	cluster string
	index   uint64
}

// LastWrite returns the id of the cluster that the client reads from, and the highest index of the client's own
// writes to it.
func (c *Client) LastWrite() (cluster string, index uint64) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.session.cluster, c.session.written
}

// LastSeen returns the id of the cluster that the client reads from, and the highest index that the client has seen
// of it.
func (c *Client) LastSeen() (cluster string, index uint64) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.session.cluster, c.session.index
}

// Observe tells the session about an index that was seen in a watch or in a file.
func (c *Client) Observe(cluster string, index uint64) {
	s := &c.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if cluster == "" || index == 0 {
		return
	}
	if s.enabled && s.cluster == "" {
		s.cluster = cluster // Only for reads: the cluster in the file may have been replaced since.
	}
	if s.cluster == cluster {
		s.index, s.readsRefusedSince = max(s.index, index), time.Time{}
	}
}

// Reset sets the session back to an index, because the cluster was restored from older data.
func (c *Client) Reset(index uint64) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.session.index, c.session.written = index, 0
}

// adopt makes the first cluster that answers the client's cluster. The caller must hold s.mu.
func (s *session) adopt(cluster string) {
	s.writeCluster = cmp.Or(s.writeCluster, cluster)
	if s.enabled && s.cluster == "" {
		s.cluster = cluster
	}
}

// switchTo makes another cluster the one for reads. The caller must hold s.mu.
func (s *session) switchTo(cluster string) {
	if s.enabled && s.cluster != cluster {
		s.cluster, s.index, s.written, s.readsRefusedSince = cluster, 0, 0, time.Time{}
	}
}

// prepare adds the requirements of the session to a request: a minimum index to reads, the cluster to writes.
// Linearizable reads need no minimum index, and discover if the cluster was restored from older data.
func (s *session) prepare(r *http.Request, call request) requirement {
	s.mu.Lock()
	defer s.mu.Unlock()
	var required requirement
	switch {
	case call.sessionRead:
		required = requirement{s.cluster, s.index}
		if required.index == 0 || call.isLinearizable() {
			break
		}
		q := r.URL.Query()
		q.Set(ParamMinIndex, strconv.FormatUint(required.index, 10))
		q.Set(ParamCluster, required.cluster)
		q.Set(ParamWait, sessionWait.String())
		r.URL.RawQuery = q.Encode()
	case !call.isRead():
		required.cluster = s.writeCluster
		if call.aboutWatch {
			required.cluster = s.cluster
		}
		if required.cluster != "" {
			r.Header.Set(HeaderCluster, required.cluster)
		}
	}
	return required
}

// check returns an error if another cluster sent the response.
func (s *session) check(node *url.URL, call request, required requirement, response *http.Response) error {
	actual := response.Header.Get(HeaderCluster)
	s.mu.Lock()
	defer s.mu.Unlock()
	if actual != "" && actual == s.writeCluster {
		s.writesRefusedSince = time.Time{} // An error such as "no leader" is an answer, too.
	}
	expected := required.cluster
	if call.isRead() {
		expected = s.cluster
	}
	mismatch := actual != "" && expected != "" && actual != expected
	if mismatch && (call.isRead() || response.StatusCode == http.StatusConflict) {
		return &clusterMismatchError{node: node.String(), actual: actual, expected: expected}
	}
	s.adopt(actual)
	return nil
}

// answered records a response of a node that works.
func (s *session) answered(call request, required requirement, response *http.Response) {
	cluster, index := response.Header.Get(HeaderCluster), indexOf(response.Header)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !call.isRead() && cluster != "" && cluster == s.writeCluster {
		s.switchTo(cluster) // Reads return to the cluster that accepts the writes.
	}
	committed := call.key != "" && response.StatusCode < 300
	if !call.sessionRead && !committed || s.cluster == "" || cluster != s.cluster || index == 0 {
		return
	}
	s.readsRefusedSince = time.Time{}
	if call.isLinearizable() && index < required.index {
		s.index, s.written = index, 0 // The cluster was restored from older data.
		return
	}
	s.index = max(s.index, index)
	if committed {
		s.written = max(s.written, index)
	}
}

// readsRefused records that only another cluster answers reads.
func (s *session) readsRefused(by string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.readsRefusedSince.IsZero() || s.otherCluster != by:
		s.otherCluster, s.readsRefusedSince = by, time.Now()
	case time.Since(s.readsRefusedSince) >= readsMoveAfter:
		s.switchTo(by)
	}
}

// writeRefused records that another cluster refused a write. It reports whether the client already reads from that
// cluster.
func (s *session) writeRefused(by string) (readsFrom bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.writesRefusedSince.IsZero():
		s.writesRefusedSince = time.Now()
	case time.Since(s.writesRefusedSince) >= writesMoveAfter:
		s.writeCluster, s.writesRefusedSince = by, time.Time{}
		s.switchTo(by)
	}
	return s.enabled && s.cluster == by
}

// ErrClusterMismatch is returned if a node belongs to another cluster than the one that the client uses.
var ErrClusterMismatch = errors.New("cluster mismatch")

type clusterMismatchError struct{ node, actual, expected string }

func (e *clusterMismatchError) Error() string {
	return fmt.Sprintf("%v: %s belongs to cluster %s, and this client uses cluster %s",
		ErrClusterMismatch, e.node, e.actual, e.expected)
}

func (e *clusterMismatchError) Is(target error) bool { return target == ErrClusterMismatch }
