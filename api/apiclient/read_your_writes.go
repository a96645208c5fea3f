package apiclient

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
)

// sessionWait is how long a node may wait until it has reached the index that the session has seen.
// It is shorter than localTimeout, so that a node that is behind can say so.
const sessionWait = time.Second

// session keeps all calls of a client in one cluster: the first that responds, until
// [session.chooseCluster] changes it. If ordered is set, it also ensures that reads never show
// older data than the client has already seen.
type session struct {
	ordered bool

	mu      sync.Mutex
	cluster string // empty before the first response
	assumed bool   // cluster is from a file, and has not responded yet
	index   uint64 // highest index seen; 0 unless ordered
	other   string // the cluster that responds in place of the client's, since otherSince

	otherSince time.Time
	replacedAt time.Time // see [Client.ReplacedAt]
}

// requirement is what a call requires of the node that handles it.
type requirement struct {
	cluster string
	index   uint64
}

// LastSeen returns the id of the client's cluster, and the highest index that the client has seen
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
	if s.cluster == "" {
		s.cluster = cluster
		s.assumed = true
	}
	if s.cluster == cluster {
		s.index = max(s.index, index)
		s.other = ""
	}
}

// Reset sets the session back to an index, because the cluster was restored from older data.
func (c *Client) Reset(index uint64) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.session.index = index
}

// prepare adds the requirements of the session to a request: a minimum index to reads, the cluster
// to writes. Linearizable reads need no minimum index, and discover if the cluster was restored
// from older data.
func (s *session) prepare(r *http.Request, call request) requirement {
	s.mu.Lock()
	defer s.mu.Unlock()
	required := requirement{cluster: s.cluster}
	switch {
	case call.sessionRead:
		required.index = s.index
		if required.index == 0 || call.isLinearizable() {
			break
		}
		q := r.URL.Query()
		q.Set(api.ParamMinIndex, strconv.FormatUint(required.index, 10))
		q.Set(api.ParamCluster, required.cluster)
		q.Set(api.ParamWait, sessionWait.String())
		r.URL.RawQuery = q.Encode()
	case !call.isRead() && required.cluster != "":
		r.Header.Set(api.HeaderCluster, required.cluster)
	}
	return required
}

// check returns an error if another cluster sent the response. A write has only failed if that
// cluster has refused it.
func (s *session) check(node *url.URL, call request, required requirement, response *http.Response) error {
	actual := response.Header.Get(api.HeaderCluster)
	if actual == "" {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cluster = cmp.Or(s.cluster, actual)
	if actual == s.cluster {
		// An error such as "no leader" is a response, too.
		s.assumed = false
		s.other = ""
	}
	// The session may have changed its cluster since the request was sent.
	wasForOtherCluster := required.cluster != "" && required.cluster != actual
	refused := wasForOtherCluster && response.StatusCode == http.StatusConflict
	showsOtherCluster := call.isRead() && actual != s.cluster
	if refused || showsOtherCluster {
		return &clusterMismatchError{node: node.String(), actual: actual, expected: cmp.Or(required.cluster, s.cluster)}
	}
	return nil
}

// responded records a response of a node that works.
func (s *session) responded(call request, required requirement, response *http.Response) {
	cluster, index := response.Header.Get(api.HeaderCluster), indexOf(response.Header)
	s.mu.Lock()
	defer s.mu.Unlock()
	committed := call.key != "" && response.StatusCode < 300
	showsState := call.sessionRead || committed
	if !s.ordered || !showsState {
		return
	}
	isOwnCluster := cluster != "" && cluster == s.cluster
	if !isOwnCluster || index == 0 {
		return
	}
	if call.isLinearizable() && index < required.index {
		s.index = index // The cluster was restored from older data.
		return
	}
	s.index = max(s.index, index)
}
