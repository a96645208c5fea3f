package dns

import (
	"context"
	"iter"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// minRecordBytes is the size of the smallest record in a message: an A record with a compressed
// name.
const minRecordBytes = 16

// maxNames limits the names that one query looks up: the name in the question, and the targets of
// aliases and SRV records. Each lookup may have to read a large service.
const maxNames = 16

// lookup is the state of one query.
type lookup struct {
	dns.Question // has the name that is being looked up, which may be the target of an alias or SRV record
	name         name
	server       *Server
	reply        *dns.Msg
	limit        int      // one more record than the answer has room for
	names        int      // how many names were looked up
	targets      []string // the SRV targets of instances whose address is a host name
}

// answer fills the reply to a query. It may add more records than fit into size bytes, so the
// caller must truncate the reply.
func (s *Server) answer(ctx context.Context, caller node.Caller, reply *dns.Msg, size int) {
	q := reply.Question[0]
	l := lookup{Question: q, server: s, reply: reply, limit: size/minRecordBytes + 1}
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
	target := lookup{
		Qtype:  dns.TypeANY,
		server: l.server,
		limit:  l.limit,
		names:  l.names,
	}
	var records []dns.RR
	for _, name := range l.targets {
		target.reply = new(dns.Msg)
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
		exists = l.addService(hosts, hosts.InService(l.name.subject))
	}
	if !exists {
		return dns.RcodeNameError
	}
	return dns.RcodeSuccess
}

// wants reports whether the question asks for records of a type.
func (l *lookup) wants(recordType uint16) bool {
	return l.Qtype == recordType || l.Qtype == dns.TypeANY
}

// addZone adds the records of the zone itself.
// A name server is named after its address, so that every caller can resolve it.
func (l *lookup) addZone() {
	if l.wants(dns.TypeSOA) {
		l.reply.Answer = append(l.reply.Answer, l.soa())
	}
	for _, address := range l.server.node.NameServers() {
		if ip, err := netip.ParseAddr(address); err == nil && l.wants(dns.TypeNS) {
			target := addressName(ip, l.name.zone)
			l.reply.Answer = append(l.reply.Answer, &dns.NS{Hdr: l.header(l.Name, dns.TypeNS), Ns: target})
			l.reply.Extra = append(l.reply.Extra, l.addressRecord(target, ip))
		}
	}
}

// addService adds the records of the instances that a discovery returns, in a random order.
// It reports whether the name exists. A resolver that gets NXDOMAIN for a name takes all names below
// it to be missing too (RFC 8020).
func (l *lookup) addService(hosts node.Hosts, all iter.Seq[*registry.Instance]) bool {
	instances, isParent := l.name.selectInstances(all)
	if len(instances) == 0 {
		return isParent
	}
	rand.Shuffle(len(instances), func(a, b int) { instances[a], instances[b] = instances[b], instances[a] })

	if l.Qtype == dns.TypeSRV {
		l.addSRV(hosts, instances)
		return true
	}
	addresses := make([]string, 0, 16)
	for _, i := range instances {
		addresses = append(addresses, i.Address)
	}
	l.addAddresses(addresses...)
	return true
}

// addAddresses adds one record for each distinct IP address of the type that the question asks for.
// An address may also be a host name, which needs an alias (CNAME). DNS allows only one alias for a
// name, and no addresses beside it. So a host name is added only if there is no IP address of any
// type.
func (l *lookup) addAddresses(addresses ...string) {
	seen := map[netip.Addr]bool{}
	alias := ""
	for _, address := range addresses {
		ip, err := netip.ParseAddr(address)
		if err != nil {
			alias = address
			continue
		}
		recordType := dns.TypeAAAA
		if ip.Is4() {
			recordType = dns.TypeA
		}
		if l.wants(recordType) && !seen[ip] {
			l.reply.Answer = append(l.reply.Answer, l.addressRecord(l.Name, ip))
		}
		seen[ip] = true
		if len(l.reply.Answer) == l.limit {
			return
		}
	}

	if len(seen) > 0 || alias == "" {
		return
	}
	switch l.Qtype {
	case dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeANY:
		record := &dns.CNAME{Hdr: l.header(l.Name, dns.TypeCNAME), Target: dns.Fqdn(alias)}
		l.reply.Answer = append(l.reply.Answer, record)
	}
}

// addSRV adds a record for each address and port, and the addresses of their targets.
func (l *lookup) addSRV(hosts node.Hosts, instances []*registry.Instance) {
	scale := hosts.ScaleOf(l.name.subject)
	ports := map[string][]int{} // by address
	for _, i := range instances {
		if slices.Contains(ports[i.Address], i.Port) {
			continue
		}

		isNewAddress := ports[i.Address] == nil
		target := dns.Fqdn(i.Address)
		if ip, err := netip.ParseAddr(i.Address); err == nil {
			target = addressName(ip, l.name.zone)
			if isNewAddress {
				l.reply.Extra = append(l.reply.Extra, l.addressRecord(target, ip))
			}
		} else if isNewAddress {
			l.targets = append(l.targets, target)
		}

		ports[i.Address] = append(ports[i.Address], i.Port)
		l.reply.Answer = append(l.reply.Answer, &dns.SRV{
			Hdr:      l.header(l.Name, dns.TypeSRV),
			Priority: 1,
			Weight:   uint16(hosts.WeightOf(scale.Apply(i))),
			Port:     uint16(i.Port),
			Target:   target,
		})
		if len(l.reply.Answer) == l.limit {
			return
		}
	}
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
