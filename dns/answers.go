package dns

import (
	"context"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/node"
)

// The least sizes of records in a message, where their names are compressed.
const (
	minRecordBytes = 16 // of an A record, which is the smallest
	srvBytes       = 19 // of an SRV record without the text of its target, which is never compressed
)

// maxNames limits the names that one query looks up: the name in the question, and the targets of
// aliases and SRV records. Each lookup may have to read a large service.
const maxNames = 16

// lookup is the state of one query.
type lookup struct {
	dns.Question // has the name that is being looked up, which may be the target of an alias or SRV record
	name         name
	server       *Server
	reply        *dns.Msg
	room         int      // at least the bytes that are left in the message; negative if it is too long
	names        int      // how many names were looked up
	targets      []string // the SRV targets of instances whose address is a host name
}

// answer fills the reply to a query. It may add more records than fit into size bytes, so the
// caller must truncate the reply.
func (s *Server) answer(ctx context.Context, caller node.Caller, reply *dns.Msg, size int) {
	q := reply.Question[0]
	l := lookup{Question: q, server: s, reply: reply, room: size}
	isZoneTransfer := q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR
	supported := q.Qclass == dns.ClassINET && !isZoneTransfer
	if !l.setName(q.Name) || !supported {
		reply.Rcode = dns.RcodeRefused
		return
	}

	view, err := s.node.Read(ctx, caller, node.Consistency{})
	if err != nil {
		reply.Rcode = dns.RcodeServerFailure
		return
	}
	reply.Rcode = l.resolve(view)
	reply.Authoritative = reply.Rcode == dns.RcodeSuccess || reply.Rcode == dns.RcodeNameError
	l.addTargets(view)
}

// setName sets the name to look up, and reports whether it is in a zone of this server.
func (l *lookup) setName(text string) bool {
	l.Name = text
	l.name = parseName(text, l.server.node.Datacenter(), l.server.zones)
	return l.name.kind != kindForeign
}

// resolve adds the records of the name, and follows aliases within the zones of this server (RFC
// 1034, section 4.3.2). It returns the response code of the last name (RFC 6604).
func (l *lookup) resolve(view node.View) int {
	isAnswered := func(r dns.RR) bool { return strings.EqualFold(r.Header().Name, l.Name) }
	for l.names < maxNames && !slices.ContainsFunc(l.reply.Answer, isAnswered) {
		l.names++
		aliases := len(l.reply.Answer)
		code := l.find(view)
		switch {
		case code == dns.RcodeRefused && aliases > 0:
			return dns.RcodeSuccess // The alias is public, but its target is not.
		case code == dns.RcodeRefused:
			return code
		case len(l.reply.Answer) == aliases:
			// The SOA record tells resolvers how long a negative answer is valid; see RFC 2308.
			l.reply.Ns = []dns.RR{l.soa()}
			return code
		}

		alias, isAlias := l.reply.Answer[aliases].(*dns.CNAME)
		follow := isAlias && l.Qtype != dns.TypeCNAME
		if !follow || !l.setName(alias.Target) {
			return dns.RcodeSuccess
		}
	}
	l.reply.Answer = nil // The aliases form a loop, or are too many.
	return dns.RcodeServerFailure
}

// addTargets adds the addresses of the SRV targets that are services or hosts of this server, as
// additional records.
func (l *lookup) addTargets(view node.View) {
	if len(l.targets) == 0 || l.room < 0 {
		return
	}
	target := lookup{
		Qtype:  dns.TypeANY,
		server: l.server,
		names:  l.names,
	}
	var records []dns.RR
	for _, name := range l.targets {
		target.reply = new(dns.Msg)
		target.room = l.room
		if target.setName(name) && target.resolve(view) == dns.RcodeSuccess {
			records = append(records, target.reply.Answer...)
		}
	}
	l.reply.Extra = append(l.reply.Extra, dns.Dedup(records, nil)...)
}

// find adds the records of the name, and returns the response code.
func (l *lookup) find(view node.View) int {
	exists := true
	hosts := view.Hosts()
	switch l.name.kind {
	case kindUnknown:
		exists = false
	case kindParent:
		if strings.EqualFold(l.Name, l.name.zone) {
			l.addZone()
		}
	case kindServers:
		l.addAddresses(l.server.node.NameServers()...)
	case kindAddress:
		var ip netip.Addr
		ip, exists = parseAddress(l.name.subject)
		if exists {
			l.addAddresses(ip.String())
		}
	case kindHost:
		var host node.Host
		host, exists = hosts.Visible(hosts.Named(l.name.subject))
		if exists {
			l.addAddresses(host.Address)
		}
	case kindService:
		if _, err := view.ServiceIndex(l.name.subject); err != nil {
			return dns.RcodeRefused
		}
		exists = l.addService(hosts)
	}
	if !exists {
		return dns.RcodeNameError
	}
	return dns.RcodeSuccess
}

// addZone adds the records of the zone itself.
// A name server is named after its address, so that every caller can resolve it.
func (l *lookup) addZone() {
	if asksFor(l.Qtype, dns.TypeSOA) {
		l.reply.Answer = append(l.reply.Answer, l.soa())
	}
	for _, address := range l.server.node.NameServers() {
		if ip, err := netip.ParseAddr(address); err == nil && asksFor(l.Qtype, dns.TypeNS) {
			target := addressName(ip, l.name.zone)
			l.reply.Answer = append(l.reply.Answer, &dns.NS{Hdr: l.header(l.Name, dns.TypeNS), Ns: target})
			l.reply.Extra = append(l.reply.Extra, l.addressRecord(target, ip))
		}
	}
}

// addService adds the records of the instances that a discovery returns, in a random order.
// It reports whether the name exists.
func (l *lookup) addService(hosts node.Hosts) bool {
	by := selector{tag: l.name.tag, port: l.name.port, questionType: l.Qtype}
	selected := cachedSelection(hosts, l.name.subject, by)
	most := min(l.room/minRecordBytes+1, len(selected.all))
	l.reply.Answer = slices.Grow(l.reply.Answer, most)
	if l.Qtype == dns.TypeSRV {
		l.addSRV(hosts, selected.draw(most))
		return selected.exists
	}
	for e := range selected.draw(most) {
		if !l.addAddress(e.address) {
			break
		}
	}
	return selected.exists
}

// addAddresses adds the records for distinct IP addresses or host names, as far as they answer the
// question.
func (l *lookup) addAddresses(addresses ...string) {
	for _, address := range keepAnswers(addresses, func(a string) string { return a }, l.Qtype) {
		if !l.addAddress(address) {
			break
		}
	}
}

// addAddress adds the record for an IP address or a host name, and reports whether another may
// follow. DNS allows only one alias for a name.
func (l *lookup) addAddress(address string) (hasRoom bool) {
	if ip, err := netip.ParseAddr(address); err == nil {
		return l.addAnswer(l.addressRecord(l.Name, ip), minRecordBytes)
	}
	alias := &dns.CNAME{Hdr: l.header(l.Name, dns.TypeCNAME), Target: dns.Fqdn(address)}
	l.reply.Answer = append(l.reply.Answer, alias)
	return false
}

// addSRV adds a record for each endpoint, and the addresses of their targets.
func (l *lookup) addSRV(hosts node.Hosts, endpoints iter.Seq[endpoint]) {
	targets := map[string]string{} // by address
	for e := range endpoints {
		target := targets[e.address]
		if target == "" {
			target = l.newTarget(e.address)
			targets[e.address] = target
		}
		record := &dns.SRV{
			Hdr:      l.header(l.Name, dns.TypeSRV),
			Priority: 1,
			Weight:   hosts.CurrentWeight(e.weights),
			Port:     e.port,
			Target:   target,
		}
		if !l.addAnswer(record, srvBytes+len(target)) {
			return
		}
	}
}

// newTarget returns the SRV target for an address. It adds an IP address as an additional record,
// and leaves a host name to [lookup.addTargets].
func (l *lookup) newTarget(address string) (target string) {
	if ip, err := netip.ParseAddr(address); err == nil {
		target = addressName(ip, l.name.zone)
		l.reply.Extra = append(l.reply.Extra, l.addressRecord(target, ip))
	} else {
		target = dns.Fqdn(address)
		l.targets = append(l.targets, target)
	}
	return target
}

// addAnswer adds a record that takes at least some bytes, and reports whether it may fit. It adds
// the record in any case, because a reply is marked as truncated when it loses a record.
func (l *lookup) addAnswer(record dns.RR, bytes int) (hasRoom bool) {
	l.reply.Answer = append(l.reply.Answer, record)
	l.room -= bytes
	return l.room >= 0
}

func (l *lookup) addressRecord(owner string, ip netip.Addr) dns.RR {
	if ip.Is4() {
		return &dns.A{Hdr: l.header(owner, dns.TypeA), A: ip.AsSlice()}
	}
	return &dns.AAAA{Hdr: l.header(owner, dns.TypeAAAA), AAAA: ip.AsSlice()}
}

// soa returns the SOA record of the zone. A stub zone of BIND asks for the name servers again after
// Refresh seconds.
func (l *lookup) soa() dns.RR {
	zone := l.name.zone
	return &dns.SOA{
		Hdr:     l.header(zone, dns.TypeSOA),
		Ns:      "ns." + zone,
		Mbox:    "hostmaster." + zone,
		Serial:  1,
		Refresh: 3600,
		Retry:   600,
		Expire:  86400,
		Minttl:  l.server.ttl,
	}
}

func (l *lookup) header(owner string, recordType uint16) dns.RR_Header {
	return dns.RR_Header{Name: owner, Rrtype: recordType, Class: dns.ClassINET, Ttl: l.server.ttl}
}
