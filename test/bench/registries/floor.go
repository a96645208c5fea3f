package main

import (
	"context"
	"net/http"
)

// floorSystem is built from the directory floor.
func floorSystem(binary string) *system {
	const reason = "it only writes at the leader"
	return &system{
		name: "floor", binary: binary,
		arguments: func(dir, host string, hosts []string) []string { return append([]string{dir, host}, hosts...) },
		connect:   func(host string) (connection, error) { return floorConnection{http: newHTTPConnection(host)}, nil },
		lacks:     map[feature]string{forwarding: reason, state: reason, leases: reason, sdk: reason, batches: reason},
	}
}

type floorConnection struct {
	connection // nil: the floor has no reads
	http       *httpConnection
}

func (c floorConnection) close() { c.http.close() }

func (c floorConnection) isLeader(ctx context.Context) (bool, error) {
	n, err := c.http.count(ctx, "/", "Leader")
	return n > 0, err
}

func (c floorConnection) register(ctx context.Context, i instance) error {
	return c.http.expect(ctx, http.MethodPut, musterPath(i), i.document(), i.id())
}
