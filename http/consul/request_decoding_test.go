package consul_test

import (
	"fmt"
	"strings"
	"testing"
)

// Each body has a place for one more field. The lists have the fields that Consul 1.22 accepts there.
var bodies = []struct{ path, body, known string }{
	{
		"agent/service/register", `{%s, "Name": "web"}`,
		`Kind ID Tags Address TaggedAddresses tagged_addresses Meta Port Ports SocketPath Check Checks Weights Token
		EnableTagOverride enable_tag_override Locality Proxy Connect`,
	},
	{"agent/service/register", `{"Name": "web", "Weights": {%s, "Passing": 1}}`, "Warning"},
	{
		"agent/service/register", `{"Name": "web", "Checks": [{%s, "TTL": "1h"}]}`,
		checkFields + " CheckID ProxyHTTP ProxyGRPC",
	},
	{"agent/check/register", `{%s, "Name": "disk", "TTL": "1h"}`, checkFields + " ID Token disable_redirects"},
	{"agent/check/update/disk", `{%s, "Status": "passing"}`, "Output"},
	{
		"catalog/register", `{%s, "Node": "db", "Address": "10.0.0.2"}`,
		`Datacenter ID TaggedAddresses NodeMeta Service Check Checks Locality SkipNodeUpdate PeerName Token
		CreateIndex ModifyIndex`,
	},
	{
		"catalog/register", `{"Node": "db", "Address": "10.0.0.2", "Service": {%s, "Service": "db"}}`,
		`Kind ID Tags Address TaggedAddresses Meta Port Ports SocketPath Weights EnableTagOverride Locality Proxy
		Connect PeerName CreateIndex ModifyIndex`,
	},
	{
		"catalog/register", `{"Node": "db", "Address": "10.0.0.2", "Check": {%s, "Name": "up"}}`,
		`Node CheckID Status Notes Output ServiceID ServiceName ServiceTags Type Interval Timeout ExposedPort
		PeerName Definition CreateIndex ModifyIndex`,
	},
	{"catalog/deregister", `{%s, "Node": "db"}`, "Datacenter Address ServiceID CheckID PeerName Token"},
}

const checkFields = `Name Status Notes ScriptArgs args script_args HTTP H2PING H2PingUseTLS h2ping_use_tls Header Method
	Body DisableRedirects TCP TCPUseTLS tcp_use_tls UDP Interval AliasNode AliasService DockerContainerID
	docker_container_id Shell GRPC GRPCUseTLS grpc_use_tls OSService TLSServerName tls_server_name TLSSkipVerify
	tls_skip_verify Timeout SuccessBeforePassing FailuresBeforeWarning FailuresBeforeCritical OutputMaxSize
	DeregisterCriticalServiceAfter deregister_critical_service_after ServiceID service_id`

func TestEveryFieldThatConsulKnowsIsAcceptedInAnyCase(t *testing.T) {
	withCluster(t, func(c cluster) {
		for _, test := range bodies {
			for field := range strings.FieldsSeq(test.known + " " + strings.ToLower(test.known)) {
				c.from("10.0.0.1").put(test.path, fmt.Sprintf(test.body, `"`+field+`": null`))
			}
		}
		c.from("10.0.0.1").put("catalog/register", `{"Node": "db", "Address": "10.0.0.2",
			"Service": {"Service": "db", "Connect": {"PeerMeta": {}},
				"Proxy": {"MeshGateway": {}, "destination_service_name": "a", "Upstreams": [{"Datacenter": ""}]}},
			"Check": {"Name": "up", "Definition": {"IntervalDuration": 0, "tcp": "db:1"}}}`)
		c.from("10.0.0.1").wantValues("health/node/db", "Definition.TCP", "db:1")
		c.from("10.0.0.1").wantValues("health/service/db", "Service.Proxy.DestinationServiceName", "a")
	})
}

func TestUnknownFieldIsRefusedOnceAllNodesAreUpgraded(t *testing.T) {
	const misspelled = `"healthcheck": {"TTL": "1s"}`
	withCluster(t, func(c cluster) {
		defer c.wantNoWrite()()
		for _, test := range bodies {
			c.from("10.0.0.1").want(400, `Request decode failed: json: unknown field "healthcheck"`,
				"PUT", test.path, fmt.Sprintf(test.body, misspelled))
		}
		// An object with unknown fields does not excuse the fields after it.
		c.from("10.0.0.1").want(400, "healthcheck", "PUT", "agent/service/register",
			`{"Name": "web", "Proxy": {"Expose": {}}, `+misspelled+`}`)
	})
	withVersion(t, 1, func(c cluster) {
		for _, test := range bodies {
			c.from("10.0.0.1").put(test.path, fmt.Sprintf(test.body, misspelled))
		}
	})
}
