package consul

import (
	"strconv"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
)

// version is the version of Consul whose API this package follows.
// Nomad places no service below 1.8.0.
const version = "1.22.0"

// disabledPort is how Consul's configuration shows a port that is switched off.
const disabledPort = -1

// wireMember is a member as Consul shows it. It describes a node of the cluster or, in agent/self,
// the caller's host.
type wireMember struct {
	Name   string
	Addr   string
	Port   int
	Tags   map[string]string
	Status int
}

// Values of [wireMember.Status].
const (
	memberAlive  = 1
	memberFailed = 4
)

func (c *call) showMember(host node.Host) wireMember {
	shown := wireMember{
		Name:   host.Name,
		Addr:   host.Address,
		Status: memberAlive,
		Tags: map[string]string{
			"role":    "node",
			"dc":      c.node.Datacenter(),
			"id":      nodeID(host.Name),
			"build":   version + ":muster",
			"segment": "",
		},
	}
	if m := host.Member; m != nil {
		shown.Port = node.PortOf(m.Gossip)
		shown.Tags["role"] = "consul"
		shown.Tags["port"] = strconv.Itoa(node.PortOf(m.Peer))
		if !m.Alive {
			shown.Status = memberFailed
		}
	}
	return shown
}

func members(c *call) (Response, error) {
	if err := takeFilter[wireMember](c); err != nil {
		return Response{}, err
	}
	all, err := c.node.Members(c.caller)
	if err != nil {
		return Response{}, err
	}
	return c.serveList(func(l *list) []byte {
		for _, m := range all {
			l.add(c.showMember(node.Host{Name: m.ID, Address: m.Address, Member: &m}))
		}
		return l.array()
	})
}

// self describes the caller's host as an agent.
// Clients call agent/self first, so it works without a leader.
func self(c *call) (Response, error) {
	host, err := c.node.HostOf(c.caller)
	if err != nil {
		return Response{}, err
	}

	dnsPort := disabledPort
	dnsAddrs := []string{}
	if c.dnsAddr != "" {
		dnsPort = node.PortOf(c.dnsAddr)
		dnsAddrs = []string{"tcp://" + c.dnsAddr, "udp://" + c.dnsAddr}
	}

	type fields = map[string]any
	datacenter := c.node.Datacenter()
	return c.respond(fields{
		"Config": fields{
			"Datacenter":        datacenter,
			"PrimaryDatacenter": datacenter,
			"NodeName":          host.Name,
			"NodeID":            nodeID(host.Name),
			"Server":            host.Member != nil,
			"Version":           version,
			"Revision":          "muster",
		},
		"DebugConfig": fields{
			"ConnectEnabled": false,
			"GRPCPort":       disabledPort,
			"GRPCTLSPort":    disabledPort,
			"DNSPort":        dnsPort,
			"DNSAddrs":       dnsAddrs,
		},
		"Member": c.showMember(host),
		"Meta":   c.showNode(host).Meta,
		"Stats":  fields{},
	})
}

// hostInfo serves agent/host, which go-micro uses as a ping.
// Muster knows only the name of the caller's host.
func hostInfo(c *call) (Response, error) {
	host, err := c.node.HostOf(c.caller)
	if err != nil {
		return Response{}, err
	}
	return c.respond(map[string]any{
		"Host":           map[string]string{"hostname": host.Name},
		"CollectionTime": time.Now().UnixNano(),
	})
}

// leader responds with the peer address of the leader, or with "".
func leader(c *call) (Response, error) {
	all, err := c.node.Members(c.caller)
	if err != nil {
		return Response{}, err
	}
	for _, m := range all {
		if m.State == api.StateLeader {
			return c.respond(m.Peer)
		}
	}
	return c.respond("")
}

// peers responds with the peer addresses of the voters.
func peers(c *call) (Response, error) {
	all, err := c.node.Members(c.caller)
	if err != nil {
		return Response{}, err
	}
	var addresses []string
	for _, m := range all {
		if m.Role == "voter" {
			addresses = append(addresses, m.Peer)
		}
	}
	return c.respond(addresses)
}

func datacenters(c *call) (Response, error) {
	return c.respond([]string{c.node.Datacenter()})
}
