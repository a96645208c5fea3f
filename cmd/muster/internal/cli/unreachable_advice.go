package cli

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/internal/client/sockets"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/textfile"
)

// packagedConfigPath is the configuration file of the node in the deb and rpm packages.
const packagedConfigPath = "/etc/muster/muster.yaml"

// unreachableAdvice says what to do if no node was reached. If this machine has a node, the advice
// is to connect to it, instead of starting another cluster. The node is found by its configuration
// file, or else by its port.
func unreachableAdvice(settingsFile string, listening []netip.AddrPort) string {
	var settings struct {
		Bound      string `yaml:"http-addr"`
		Advertised string `yaml:"advertise-http"`
		TLSDir     string `yaml:"tls-dir"`
	}
	text, _ := textfile.ReadFile(settingsFile) // Without a valid file, the advice is only less exact.
	if root, _ := strictjson.Document(text); root != nil {
		_ = root.Decode(&settings)
	}
	address := cmp.Or(settings.Advertised, settings.Bound, apiclient.DefaultAddr)

	const credentials = "credentials (an operator's --tls-dir, or both --ca-file and --token-file)"
	const status = "run 'systemctl status muster' to check the node's status"
	switch {
	case settings.TLSDir != "":
		return fmt.Sprintf("the node on this machine requires TLS; use --addr %s with %s; if that fails, %s",
			escape.Word(address), credentials, status)
	case address != apiclient.DefaultAddr:
		return fmt.Sprintf("a node is configured on this machine; use --addr %s; if that fails, %s",
			escape.Word(address), status)
	}
	defaultPort := netip.MustParseAddrPort(apiclient.DefaultAddr).Port()
	for _, l := range listening {
		coversDefault := l.String() == apiclient.DefaultAddr || l.Addr().IsUnspecified()
		if l.Port() == defaultPort && !coversDefault {
			return fmt.Sprintf("a node appears to be running on this machine; use --addr %s; "+
				"if it has TLS enabled, you also need %s", escape.Word(l.String()), credentials)
		}
	}
	if text != nil {
		return "set the node addresses with --addr; if a node should be running on this machine, " + status
	}
	return "start a cluster with 'muster dev', or point --addr at an existing one"
}

// listeningAddresses returns where this machine listens for TCP.
func listeningAddresses() (addresses []netip.AddrPort) {
	listening, _ := sockets.Listening() // Without them, the advice is only less exact.
	for _, s := range listening {
		if s.Network == "tcp" {
			addresses = append(addresses, s.Local)
		}
	}
	return addresses
}
