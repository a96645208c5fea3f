package cluster

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"github.com/musterhq/muster/cluster/peer"
)

// Addresses returns each host:port at which a member is known to listen. Some may be "". Of a
// member that has not responded since this node started, only the peer address is known.
func (m *Member) Addresses() []string {
	addresses := addressesOf(m.Gossip.Self())
	for _, e := range m.otherMembers() {
		addresses = append(addresses, m.Locate(e.Member).PeerAddr)
		addresses = append(addresses, addressesOf(e.Status.Info)...)
	}
	return addresses
}

func addressesOf(info peer.Info) []string {
	advertised := []string{info.HTTPAddr, info.PeerAddr, info.GossipAddr}
	dns, err := netip.ParseAddrPort(info.DNSAddr)
	if err != nil || !dns.Addr().IsUnspecified() {
		return append(advertised, info.DNSAddr)
	}

	// A node advertises no address for DNS. It listens on all interfaces here, and so at the host
	// of its peer address.
	host, _, _ := net.SplitHostPort(info.PeerAddr)
	_, port, _ := net.SplitHostPort(info.DNSAddr)
	return append(advertised, net.JoinHostPort(host, port))
}

// AwaitAddresses waits until this node is a member, and each other member has reported its
// addresses or is unreachable. So a member that is down delays it only once, for a few seconds.
func (m *Member) AwaitAddresses(ctx context.Context) error {
	for {
		changed := m.Table.Changed()
		if m.knowsAddresses() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (m *Member) knowsAddresses() bool {
	isSelf := func(e peer.Entry) bool { return e.RaftID == m.RaftID() }
	isAwaited := func(e peer.Entry) bool { return e.RespondedAt.IsZero() && !e.Unreachable() }

	// A joining node replays old configurations, which lack itself and maybe other members.
	view := m.View()
	return slices.ContainsFunc(view, isSelf) && !slices.ContainsFunc(view, isAwaited)
}
