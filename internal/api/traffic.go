package api

import (
	"net/http"

	"github.com/musterhq/muster/registry"
)

// CallReport counts the calls of one client to one service in a period that ends now.
type CallReport struct {
	From      string            `json:"from"`
	To        string            `json:"to"`
	Period    registry.Duration `json:"period"`
	Count     uint64            `json:"count"`
	Failed    uint64            `json:"failed,omitempty"` // a part of Count
	Latencies []LatencyBucket   `json:"latencies,omitempty"`
}

// LatencyBucket counts the calls that took at most UpTo and are in no lower bucket.
type LatencyBucket struct {
	UpTo  registry.Duration `json:"up_to"`
	Count uint64            `json:"count"`
}

// CallList answers GET /v1/calls.
type CallList struct {
	Window       string        `json:"window"`        // how long reports are kept
	Calls        []CallSummary `json:"calls"`         // sorted by From and To
	MissingNodes []string      `json:"missing_nodes"` // labels of the nodes that did not answer
}

// CallSummary describes the calls of all clients with one name to one service.
type CallSummary struct {
	From   string            `json:"from"`
	To     string            `json:"to"`
	Rate   float64           `json:"rate"`   // calls per second
	Failed float64           `json:"failed"` // share, 0 to 1
	P99    registry.Duration `json:"p99"`    // 0 if no latency was measured
}

// WatcherList answers GET /v1/services/{service}/watchers.
type WatcherList struct {
	Watchers     []WatcherCount `json:"watchers"`      // sorted by Name and Node
	MissingNodes []string       `json:"missing_nodes"` // labels of the nodes that did not answer
}

// WatcherCount counts the open watches of all clients with one name on one node.
type WatcherCount struct {
	Name  string `json:"name"`
	Count int    `json:"count"`
	Node  string `json:"node"` // label
}

// ReportCalls sends call reports without heartbeats. It is not idempotent: a repeated report would count twice.
func ReportCalls(reports ...CallReport) Call[HeartbeatResponse] {
	r := command(http.MethodPost, PathHeartbeats, HeartbeatRequest{Calls: reports})
	r.timeout = localTimeout
	return Call[HeartbeatResponse]{r}
}
