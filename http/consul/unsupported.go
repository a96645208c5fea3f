package consul

import "net/http"

// These texts explain why an endpoint is missing. A write to a missing feature must never look as
// if it had worked, because two applications could then both believe that they hold the same lock.
const (
	noKeys     = "Muster is a service registry and does not provide a key-value store"
	noSessions = "Muster is a service registry and does not support sessions or locks"
	noConnect  = "Muster does not support Consul Connect"
	noAgents   = "Muster has no agents to manage; use the muster CLI instead"
)

// maxLoggedKeyBytes limits how much of a key is logged, because the client chooses its length.
const maxLoggedKeyBytes = 200

// missingRoutes lists the endpoints of the parts of Consul that Muster does not have.
func missingRoutes() []Route {
	all := []Route{
		{Name: "consul_kv", path: "kv/", handle: readKeys},
		{Name: "consul_missing", path: "acl/", handle: aclDisabled},
	}
	add := func(handle func(*call) (Response, error), paths ...string) {
		for _, path := range paths {
			all = append(all, Route{Name: "consul_missing", path: path, handle: handle})
		}
	}

	add(emptyListHandler(noSessions), "session/list", "session/info/", "session/node/")
	add(emptyListHandler("Muster does not support prepared queries"), "query")
	add(emptyListHandler("Muster does not support user events"), "event/list")
	add(emptyListHandler("Muster does not support network coordinates"), "coordinate/nodes")
	add(missing(noSessions), "session/")
	add(missing(noKeys+" or transactions"), "txn")
	add(missing("Muster does not support prepared queries"), "query/")
	add(missing("Muster does not support user events"), "event/")
	add(missing("Muster does not support network coordinates"), "coordinate/")
	add(missing(noConnect),
		"connect/", "agent/connect/", "catalog/connect/", "health/connect/", "health/ingress/",
		"catalog/gateway-services/", "config/", "discovery-chain/", "peering/", "peerings")
	add(missing(noAgents),
		"agent/join/", "agent/leave", "agent/force-leave/", "agent/reload", "agent/monitor",
		"agent/metrics", "agent/token/", "operator/", "snapshot")
	return all
}

func aclDisabled(*call) (Response, error) {
	return Response{}, refuse(http.StatusUnauthorized,
		"ACL support disabled: use 'muster token' to manage Muster tokens")
}

func missing(what string) func(*call) (Response, error) {
	return func(c *call) (Response, error) {
		return Response{}, refuse(http.StatusNotImplemented,
			"%s %.200s is not implemented: %s", c.request.Method, c.request.URL.Path, what)
	}
}

// emptyListHandler responds to a read with an empty list, and refuses a write.
func emptyListHandler(what string) func(*call) (Response, error) {
	return func(c *call) (Response, error) {
		if c.request.Method != http.MethodGet {
			return missing(what)(c)
		}
		return jsonResponse([]byte("[]")), c.readNothing()
	}
}

// readKeys responds as an empty key-value store does, because many applications read optional keys.
// An application that kept its configuration in Consul would silently start with its defaults, so
// the read is logged.
func readKeys(c *call) (Response, error) {
	if c.request.Method != http.MethodGet {
		return missing(noKeys)(c)
	}

	// A query with the index 1 follows an earlier read, which was logged already.
	if c.params.Get("index") != "1" {
		key := c.argument[:min(len(c.argument), maxLoggedKeyBytes)]
		c.keyLog.Warn("received a Consul KV read, but Muster has no KV store",
			"key", key, "from", c.caller.Address)
	}
	return Response{Status: http.StatusNotFound}, c.readNothing()
}
