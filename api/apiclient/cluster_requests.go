package apiclient

import (
	"net/http"
	"net/url"
	"strconv"

	"github.com/musterhq/muster/api"
)

// GetCluster returns the members of the cluster and the state of Raft.
func GetCluster() Call[api.Cluster] {
	return Call[api.Cluster]{read(api.PathCluster, nil).throughLeader()}
}

// getAddresses returns the addresses of the nodes. The node serves them from memory.
// It is a background call, so it is not hedged.
func getAddresses() Call[api.ClusterAddresses] {
	query := url.Values{api.ParamAddresses: {"true"}}
	return WithoutHedging(Call[api.ClusterAddresses]{read(api.PathCluster, query)})
}

// GetSelf describes the node with a name or Raft id.
// If node is empty, it describes the node that responds.
func GetSelf(node string) Call[api.Self] {
	query := queryOf(map[string]string{api.ParamNode: node})
	return Call[api.Self]{read(api.PathSelf, query)}
}

// GetDiagnosis makes a node measure its disk and contact the other nodes.
// The node is given as for [GetSelf].
func GetDiagnosis(node string) Call[api.Diagnosis] {
	query := queryOf(map[string]string{api.ParamNode: node})
	return WithTimeout(WithoutHedging(Call[api.Diagnosis]{read(api.PathDiagnosis, query)}), 2*localTimeout)
}

// GetClusterEvents returns what happened to the cluster, the newest first. The parameters since and
// until are times in RFC 3339 or durations before now. Zero values set no limit.
func GetClusterEvents(since, until string, limit uint) Call[api.ClusterEventList] {
	query := queryOf(map[string]string{api.ParamSince: since, api.ParamUntil: until})
	if limit > 0 {
		query.Set(api.ParamLimit, strconv.FormatUint(uint64(limit), 10))
	}
	return Call[api.ClusterEventList]{read(api.PathEvents, query)}
}

// InitCluster forms a new cluster of the nodes that wait for one.
// With force, it does so even if they have seen another cluster.
func InitCluster(force bool) Call[api.InitClusterResponse] {
	r := writeWithoutKey(http.MethodPost, api.PathCluster, api.InitClusterRequest{Force: force})
	return Call[api.InitClusterResponse]{r}
}

// TransferLeadership makes a node the leader, given by its name or Raft id.
// If to is empty, the cluster chooses one.
func TransferLeadership(to string) Call[api.TransferResponse] {
	return Call[api.TransferResponse]{writeWithoutKey(http.MethodPost, api.PathLeadership, api.TransferRequest{To: to})}
}

// RemoveNode removes a node from the cluster, given by its name or Raft id. With force, it does so
// even if the cluster loses its majority.
func RemoveNode(node string, force bool) Call[api.RemoveNodeResponse] {
	call := writeWithoutKey(http.MethodDelete, api.PathNode(node), nil)
	if force {
		call.query = url.Values{api.ParamForce: {"true"}}
	}
	return Call[api.RemoveNodeResponse]{call}
}

// GetMe returns the name and the permissions of the caller.
func GetMe() Call[api.Me] {
	return Call[api.Me]{read(api.PathMe, nil)}
}

// CreateToken creates a token. If the outcome is unknown, the token may exist, but its secret is
// lost.
func CreateToken(r api.CreateTokenRequest) Call[api.CreatedToken] {
	call := writeWithoutKey(http.MethodPost, api.PathTokens, r)
	return validated(call, func(t api.CreatedToken) bool { return t.Secret != "" })
}

// ListTokens returns all tokens.
func ListTokens() Call[api.TokenList] {
	return Call[api.TokenList]{read(api.PathTokens, nil)}
}

// RevokeToken removes the token with an id.
func RevokeToken(id string) Call[api.Token] {
	call := writeWithoutKey(http.MethodDelete, api.PathTokens+"/"+url.PathEscape(id), nil)
	return validated(call, func(t api.Token) bool { return t.ID == id })
}
