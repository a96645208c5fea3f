package nodeadmin

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/durable"
)

// The settings that 'muster tls init' adds to the directory of a node. They replace the files with
// the same names that the package installs in /etc/muster.
const (
	nodeSettingsFile   = "muster.yaml"
	clientSettingsFile = "client.env"
)

// The default ports of 'muster server', which those settings use too.
const (
	httpPort   = "7300"
	peerPort   = "7301"
	gossipPort = "7302"
)

// nodeSettings has no bootstrap-expect, because nodes that have lost their disks could then form a
// second cluster.
const nodeSettings = `# Node settings. The keys are the flag names listed by 'muster server --help'.
node-id: %q
data-dir: /var/lib/muster
tls-dir: /etc/muster
http-addr: %q
peer-addr: %q
gossip-addr: %q
join: ["%s"]
`

const clientSettings = `# Cluster connection settings for all systemd units on this machine except muster.service.
MUSTER_ADDR=%s
MUSTER_CA_FILE=/etc/muster/ca.crt
`

// machine is the machine of a node.
type machine struct {
	node string
	ip   string
}

func (m machine) address(port string) string { return net.JoinHostPort(m.ip, port) }

// machinesOf returns the nodes with their first IP addresses, or nil if a node has none. A host name
// does not say where to listen: it may belong to a load balancer, or resolve to loopback.
func machinesOf(subjects []auth.Subject) (machines []machine) {
	for _, s := range subjects {
		if s.Role != auth.RoleNode {
			continue
		}
		i := slices.IndexFunc(s.Hosts, func(host string) bool { return net.ParseIP(host) != nil })
		if i < 0 {
			return nil
		}
		machines = append(machines, machine{node: s.Name, ip: s.Hosts[i]})
	}
	return machines
}

// writeSettings completes the directory of each node, so that it can be copied to /etc/muster.
func writeSettings(dir string, machines []machine) error {
	var httpAddresses, gossipAddresses []string
	for _, m := range machines {
		httpAddresses = append(httpAddresses, m.address(httpPort))
		gossipAddresses = append(gossipAddresses, m.address(gossipPort))
	}
	join := strings.Join(gossipAddresses, `", "`)
	client := fmt.Appendf(nil, clientSettings, strings.Join(httpAddresses, ","))

	for _, m := range machines {
		node := fmt.Appendf(nil, nodeSettings,
			m.node, m.address(httpPort), m.address(peerPort), m.address(gossipPort), join)
		err := durable.Replace(filepath.Join(dir, m.node), nil,
			durable.File{Name: nodeSettingsFile, Mode: 0o644, Write: durable.Bytes(node)},
			durable.File{Name: clientSettingsFile, Mode: 0o600, Write: durable.Bytes(client)},
		)
		if err != nil {
			return err
		}
	}
	return nil
}
