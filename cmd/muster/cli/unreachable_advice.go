package cli

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/prometheus/procfs"
	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/client/apiclient"
)

// packagedSettings is the configuration file of the node in the deb and rpm packages.
const packagedSettings = "/etc/muster/muster.yaml"

// unreachableAdvice says what to do if no node was reached. If this machine has a node, the advice
// is to connect to it, instead of starting another cluster. The node is found by its configuration
// file, or else by its port.
func unreachableAdvice(settingsFile string, listening []netip.AddrPort) string {
	var settings struct {
		Bound      string `yaml:"http-addr"`
		Advertised string `yaml:"advertise-http"`
		TLSDir     string `yaml:"tls-dir"`
	}
	text, _ := os.ReadFile(settingsFile) // Without a valid file, the advice is only less exact.
	_ = yaml.Unmarshal(text, &settings)
	address := cmp.Or(settings.Advertised, settings.Bound, apiclient.DefaultAddr)

	const credentials = "--tls-dir with the directory of an operator, or --ca-file and --token-file"
	const status = "'systemctl status muster' shows whether it runs"
	switch {
	case settings.TLSDir != "":
		return fmt.Sprintf("this machine has a secure node: use --addr %s, and %s; %s", address, credentials, status)
	case address != apiclient.DefaultAddr:
		return fmt.Sprintf("this machine has a node: use --addr %s; %s", address, status)
	}
	defaultPort := netip.MustParseAddrPort(apiclient.DefaultAddr).Port()
	for _, l := range listening {
		coversDefault := l.String() == apiclient.DefaultAddr || l.Addr().IsUnspecified()
		if l.Port() == defaultPort && !coversDefault {
			return fmt.Sprintf("this machine seems to run a node: use --addr %s, and if it is secure, %s",
				l, credentials)
		}
	}
	if text != nil {
		return "set the addresses of the nodes with --addr; if this machine is a node, " + status
	}
	return "start a cluster with 'muster dev', or set the addresses of its nodes with --addr"
}

// listeningAddresses returns where this machine listens for TCP.
func listeningAddresses() (addresses []netip.AddrPort) {
	const listenState = 10 // TCP_LISTEN in the kernel's tcp_states.h
	for _, socket := range LocalSockets() {
		if ip, ok := netip.AddrFromSlice(socket.LocalAddr); ok && socket.St == listenState {
			addresses = append(addresses, netip.AddrPortFrom(ip.Unmap(), uint16(socket.LocalPort)))
		}
	}
	return addresses
}

// LocalSockets returns the TCP and UDP sockets of this machine. It finds them only on Linux.
func LocalSockets() procfs.NetTCP {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	tcp4, _ := proc.NetTCP()  //nolint:staticcheck // needs no netlink library
	tcp6, _ := proc.NetTCP6() //nolint:staticcheck // needs no netlink library
	udp4, _ := proc.NetUDP()
	udp6, _ := proc.NetUDP6()
	return slices.Concat(tcp4, tcp6, procfs.NetTCP(udp4), procfs.NetTCP(udp6))
}
