package server

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/store/memlimit"
)

// Config is the configuration of a [Server].
type Config struct {
	ID      string // name of the node, unique in the cluster: 1 to 63 letters, digits, dots, dashes or underscores
	DataDir string // directory of the Raft log and the state; created if missing, readable only by its owner

	// The addresses to listen on, as host:port. Port 0 chooses a free port.
	HTTPAddr   string // the API
	PeerAddr   string // Raft and calls between nodes
	GossipAddr string // memberlist, TCP and UDP
	DNSAddr    string // DNS, TCP and UDP; "" turns it off

	// The addresses that other nodes and clients get, if they differ from the addresses to listen
	// on. They are required if the node listens on all interfaces.
	AdvertiseHTTP   string
	AdvertisePeer   string
	AdvertiseGossip string

	// TLSDir makes the node secure: it is the directory with its certificates and gossip keys. The
	// node then has HTTPS, mutual TLS between nodes, encrypted gossip and tokens. Without it, the
	// node must listen on the loopback interface, unless Insecure is set.
	TLSDir   string
	Insecure bool
	Public   auth.Patterns // the services that callers without a token may read on a secure node

	// ServiceCertTTL is the lifetime of the certificates that this node issues to services.
	// 0 means 24 hours.
	ServiceCertTTL time.Duration

	// TrustedProxies are the networks of the load balancers whose header X-Forwarded-For names the
	// client.
	TrustedProxies []netip.Prefix

	AllowedHosts []string // further names that the API accepts in the header Host; see package allowedhost
	DNSDomains   []string // further domains, besides muster and consul

	// DNSTTL is how long resolvers may keep a DNS answer, in whole seconds.
	DNSTTL time.Duration

	// Join has the gossip addresses of other nodes.
	// A new node joins only a cluster that responds at one of them.
	Join []string

	// BootstrapExpect is the number of voters that must have met before they form a new cluster. If
	// it is 0, a node without Join forms a cluster alone, and a node with Join never forms one.
	BootstrapExpect int

	// NonVoter makes the node join as a read replica.
	NonVoter bool

	// BootstrapDelay is how long the node listens for members of an existing cluster before it
	// takes part in forming a new one; see [membership.Config].
	BootstrapDelay time.Duration

	// DeadAfter is how long the leader must be unable to reach a node before the node loses its
	// vote. It gets the vote back when it returns. 0 means 1 hour.
	DeadAfter time.Duration

	// AllowStaleStart allows local reads after the start, before the node has received what it has
	// missed.
	AllowStaleStart bool

	// RaftMultiplier multiplies the timeouts of Raft, for slow networks or disks. 0 means 1: then a
	// new leader is elected about a second after a crash, a pause of half a second can cost a
	// leader its leadership, and a disk is stalled after 10 s.
	RaftMultiplier int

	// DiskReserve is the free disk space in bytes that the node keeps for urgent writes. 0 means 5%
	// of the file system, at most 256 MiB. If the reserve is too small, a full disk crashes the
	// process before it rejects a write.
	DiskReserve uint64

	// MemoryLimit is the memory that the node may use.
	// The state and the requests in progress each get a quota.
	MemoryLimit memlimit.Node

	// SnapshotThreshold and TrailingLogs are settings of Raft; see [consensus.Config].
	// 0 means the default.
	SnapshotThreshold, TrailingLogs uint64

	// CheckAllow and CheckDeny are networks that health checks may or may not reach, in addition to
	// the rules of [probe.Guard]. CheckDeny wins. If loopback or link-local addresses are allowed,
	// clients that register instances can reach services at these addresses, for example the
	// metadata service of a cloud. Checks with expect_body work only in the networks of CheckAllow,
	// and let such clients read the responses of all HTTP servers in these networks.
	CheckAllow, CheckDeny []netip.Prefix

	Zone       string
	Datacenter string
	Meta       map[string]string // must fit into 512 bytes with the names and addresses
	Version    string

	// Network carries the calls between nodes. Nil means TCP.
	Network peer.Network

	// Metrics is the registry behind /metrics. Nil means a new one.
	Metrics *prometheus.Registry

	// TracerProvider records the spans of requests. Nil means none.
	TracerProvider trace.TracerProvider

	// FieldNames maps the name of a field, such as "DataDir", to the name that errors and warnings
	// use for it. A command sets it to its flags. Other fields go by their own names.
	FieldNames map[string]string

	Logger *slog.Logger // nil means no logs
}

func (c Config) tracer() trace.Tracer {
	if c.TracerProvider == nil {
		return nil
	}
	return c.TracerProvider.Tracer(span.Scope)
}

func (c Config) withDefaults() Config {
	startsAlone := len(c.Join) == 0 && !c.NonVoter
	if c.BootstrapExpect == 0 && startsAlone {
		c.BootstrapExpect = 1
	}

	// These addresses become URLs, where only an IPv6 address may have brackets. So remove the
	// brackets of other hosts.
	for _, address := range []*string{&c.AdvertiseHTTP, &c.AdvertisePeer} {
		if host, port, err := net.SplitHostPort(*address); err == nil {
			*address = net.JoinHostPort(host, port)
		}
	}

	c.RaftMultiplier = cmp.Or(c.RaftMultiplier, 1)
	c.Network = cmp.Or[peer.Network](c.Network, peer.TCP{})
	c.Metrics = cmp.Or(c.Metrics, prometheus.NewRegistry())
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c
}
