package simnet

// Firewall drops all packets to the ports of a host until heal is called, also those of open connections. The
// connections that the host opens itself still work.
func (n *Network) Firewall(host string) (heal func()) {
	return n.addFilter(func(p packet) bool { return p.to == host && p.toPort })
}

// LoseLargePackets drops each write from one host to another that does not fit into a packet, until heal is called.
// As with a wrong MTU, later writes on the same connection wait behind it.
func (n *Network) LoseLargePackets(from, to string) (heal func()) {
	return n.addFilter(func(p packet) bool {
		onLink := p.from == from && p.to == to
		return onLink && p.bytes > packetBytes
	})
}

// packet is what a filter sees.
type packet struct {
	from, to string
	toPort   bool // It is for a port at which the receiver listens, and no response on the receiver's own connection.
	bytes    int
}

// filter reports whether it drops a packet.
type filter func(packet) bool

func (n *Network) addFilter(f filter) (remove func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.filters[&f] = true
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.filters, &f)
		for s := range n.streams {
			s.wake()
		}
	}
}

// drops reports whether a filter drops a packet. The network must be locked.
func (n *Network) drops(p packet) bool {
	for f := range n.filters {
		if (*f)(p) {
			return true
		}
	}
	return false
}

// dropsDial reports whether a filter drops the first packet of a connection.
func (n *Network) dropsDial(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.drops(packet{from: from, to: to, toPort: true})
}
