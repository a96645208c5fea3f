package main

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/ports"
)

func TestCheckPorts(t *testing.T) {
	tcp := listen(t).Addr().String()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	udp := conn.LocalAddr().String()
	owner := "another process" // on macOS
	if name, err := os.ReadFile("/proc/self/comm"); err == nil {
		owner = fmt.Sprintf("%s (pid %d)", strings.TrimSpace(string(name)), os.Getpid())
	}
	inUse := owner + " is already listening on %s; stop it, or choose another port with --gossip-addr"
	for _, test := range []struct{ network, address, want string }{
		{"tcp", tcp, fmt.Sprintf(inUse, tcp)},
		{"udp", udp, fmt.Sprintf(inUse, udp)},
		{"tcp", "192.0.2.1:7300", "192.0.2.1:7300 is not an address of this machine; " +
			"set a local address with --gossip-addr"},
		{"tcp", "no..host:1", "--gossip-addr: "},
	} {
		address := ports.Address{Address: test.address, Flag: "--gossip-addr", Networks: []string{test.network}}
		err := ports.CheckFree(t.Context(), address)
		if err == nil || !strings.HasPrefix(err.Error(), test.want) {
			t.Errorf("%s %s: got %v, want %s", test.network, test.address, err, test.want)
		}
	}
}
