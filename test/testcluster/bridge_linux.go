package testcluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
)

// Bridge connects network namespaces in which a test starts its own processes. Its methods are safe for concurrent use.
type Bridge struct {
	// Address is that of the test process.
	Address string

	name, network string
	links         atomic.Int32
}

// NewBridge adds a bridge until the end of the test. The name has at most 11 characters, and the network is the
// beginning of the addresses, such as "10.78.0.". The TestMain of the package must call [EnterNamespace].
func NewBridge(t testing.TB, name, network string) *Bridge {
	t.Helper()
	b := &Bridge{Address: fmt.Sprint(network, testAddress), name: name, network: network}
	// Without an address of its own, a bridge takes that of a link, and changes it when the link is removed.
	add := fmt.Sprintf("link add %s address %s type bridge", name, hardwareAddress(testAddress))
	if err := ip("", add, fmt.Sprintf("addr add %s/24 dev %s", b.Address, name), "link set "+name+" up"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ip("", "link del "+name) })
	return b
}

// Link is a network namespace on a [Bridge].
type Link struct {
	Address   string
	Namespace string // the file for setns

	name string
}

// Attach adds a namespace with an address that no other has had.
func (b *Bridge) Attach() (Link, error) {
	number := b.links.Add(1)
	name := fmt.Sprint(b.name, number)
	l := Link{Address: fmt.Sprint(b.network, number), Namespace: "/run/netns/" + name, name: name}
	return l, errors.Join(
		ip("", "netns add "+name, fmt.Sprintf("link add %s type veth peer name eth0 netns %[1]s", name),
			fmt.Sprintf("link set %s master %s up", name, b.name)),
		ip(name, "link set lo up", fmt.Sprintf("addr add %s/24 dev eth0", l.Address), "link set eth0 up"),
	)
}

// Detach removes the namespace. Packets for its address are lost from then on.
func (l Link) Detach() error { return ip("", "link del "+l.name, "netns del "+l.name) }
