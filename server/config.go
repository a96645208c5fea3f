package server

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/cluster/peer"
)

// Config is the configuration of a [Server].
type Config struct {
	ID      string // name of the node, unique in the cluster: 1 to 63 letters, digits, dots, dashes or underscores
	DataDir string // directory of the Raft log and the state; created if missing, readable only by its owner

	// The addresses to listen on, as host:port. Port 0 chooses a free port.
	HTTPAddr   string // the API
	PeerAddr   string // Raft and calls between nodes
	GossipAddr string // memberlist, TCP and UDP

	// The addresses that other nodes and clients get, if they differ from those above. They are required if the node listens on
	// all interfaces.
	AdvertiseHTTP   string
	AdvertisePeer   string
	AdvertiseGossip string

	Join            []string // gossip addresses of other nodes; the node tries them until one answers
	BootstrapExpect int      // form a new cluster when this many voters have met; 0 means 1 if Join is empty, otherwise never
	NonVoter        bool     // join as a read replica

	// BootstrapDelay is how long the node listens for members of an existing cluster before it takes part in forming a new one;
	// see [cluster.Config].
	BootstrapDelay time.Duration

	// DeadAfter is how long the leader must be unable to reach a node, by Raft and by gossip, before the node loses its vote. It
	// gets the vote back when it returns. 0 means 1 hour.
	DeadAfter time.Duration

	// MaintenanceRetention is how long the maintenance of a deregistered instance is retained. The setting of the leader
	// applies. 0 means 24 hours.
	MaintenanceRetention time.Duration

	// AllowStaleStart allows local reads after the start, before the node has received what it has missed.
	AllowStaleStart bool

	// RaftMultiplier multiplies the timeouts of Raft, for slow networks or disks. 0 means 1: then a new leader is elected about
	// a second after a crash, but a disk that stalls for half a second can cost a leader its leadership.
	RaftMultiplier int

	// DiskReserve is the free disk space in bytes below which the node rejects writes. 0 means 5% of the file system, at most
	// 256 MiB. If the reserve is too small, a full disk ends the process before it rejects a write.
	DiskReserve uint64

	// SnapshotThreshold and TrailingLogs are settings of Raft; see [cluster.Config]. 0 means the default.
	SnapshotThreshold, TrailingLogs uint64

	// CheckAllow and CheckDeny are networks that health checks may or may not reach, in addition to the rules of [probe.Guard].
	// CheckDeny wins. If loopback or link-local addresses are allowed, clients that register instances can reach services
	// there, for example the metadata service of a cloud.
	CheckAllow, CheckDeny []netip.Prefix

	Zone       string
	Datacenter string
	Meta       map[string]string // must fit into 512 bytes with the names and addresses
	Version    string

	// Network carries the calls between nodes. Nil means TCP.
	Network peer.Network

	// Metrics is the registry behind /metrics. Nil means a new one.
	Metrics *prometheus.Registry

	Logger *slog.Logger // nil means no logs
}

func (c Config) withDefaults() Config {
	if c.BootstrapExpect == 0 && len(c.Join) == 0 && !c.NonVoter {
		c.BootstrapExpect = 1
	}
	c.RaftMultiplier = cmp.Or(c.RaftMultiplier, 1)
	if c.Network == nil {
		c.Network = peer.TCP{}
	}
	if c.Metrics == nil {
		c.Metrics = prometheus.NewRegistry()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Validate returns an error if the configuration is invalid. The error names the flag of the command line.
func (c Config) Validate() error {
	if err := validateID(c.ID); err != nil {
		return err
	}
	if c.DataDir == "" {
		return errors.New("--data-dir is missing: set the directory for the log and the state")
	}
	bound := []struct{ flag, address, advertised string }{
		{"http", c.HTTPAddr, c.AdvertiseHTTP},
		{"peer", c.PeerAddr, c.AdvertisePeer},
		{"gossip", c.GossipAddr, c.AdvertiseGossip},
	}
	for _, b := range bound {
		if err := validateAddress("--"+b.flag+"-addr", b.address); err != nil {
			return err
		}
		if b.advertised == "" && allInterfaces(b.address) {
			return fmt.Errorf("--%s-addr %s listens on all interfaces: set the address for other nodes with --advertise-%s",
				b.flag, b.address, b.flag)
		}
		if b.advertised == "" {
			continue
		}
		if err := validateAddress("--advertise-"+b.flag, b.advertised); err != nil {
			return err
		}
		if allInterfaces(b.advertised) {
			return fmt.Errorf("--advertise-%s %s is not an address that other nodes can connect to", b.flag, b.advertised)
		}
	}
	for _, address := range c.Join {
		if err := validateAddress("--join", address); err != nil {
			return err
		}
	}
	if c.BootstrapExpect < 0 || c.BootstrapExpect > 9 {
		return fmt.Errorf("--bootstrap-expect must be 1 to 9 voters, not %d", c.BootstrapExpect)
	}
	if c.NonVoter && c.BootstrapExpect > 0 {
		return errors.New("--nonvoter and --bootstrap-expect exclude each other: a read replica can't form a cluster")
	}
	if c.NonVoter && len(c.Join) == 0 {
		return errors.New("--nonvoter needs --join: a read replica must join a cluster")
	}
	if c.MaintenanceRetention != 0 && c.MaintenanceRetention < time.Second {
		return fmt.Errorf("--maintenance-retention must be at least 1s, not %s", c.MaintenanceRetention)
	}
	if c.DeadAfter < 0 || c.DeadAfter > 0 && c.DeadAfter < time.Second {
		return fmt.Errorf("--dead-after must be at least 1s, not %s", c.DeadAfter)
	}
	if c.RaftMultiplier < 0 || c.RaftMultiplier > 20 {
		return fmt.Errorf("--raft-multiplier must be 1 to 20, not %d", c.RaftMultiplier)
	}
	return nil
}

func validateID(id string) error {
	if id == "" {
		return errors.New("--node-id is missing")
	}
	valid := func(r rune) bool {
		return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._-", r)
	}
	if len(id) > 63 || strings.ContainsFunc(id, func(r rune) bool { return !valid(r) }) {
		return fmt.Errorf("--node-id %q is not 1 to 63 letters, digits, dots, dashes or underscores", id)
	}
	return nil
}

func validateAddress(flag, address string) error {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("%s %q does not have the form host:port", flag, address)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("%s %q has no port between 0 and 65535", flag, address)
	}
	return nil
}

// allInterfaces reports whether an address stands for all network interfaces.
func allInterfaces(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}
