package dns

import (
	"context"
	"iter"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// minRecordBytes is the size of the smallest record in a message: an A record with a compressed name.
const minRecordBytes = 16

// lookup is the state of one query.
type lookup struct {
	dns.Question
	name  name
	ttl   uint32
	reply *dns.Msg
	limit int // one more record than the answer has room for
}

// answer fills the reply to a query. It may add more records than fit into a size.
func (s *Server) answer(ctx context.Context, caller node.Caller, reply *dns.Msg, size int) {
	q := reply.Question[0]
	l := lookup{Question: q, name: parseName(q.Name, s.node.Datacenter()), ttl: s.ttl, reply: reply, limit: size/minRecordBytes + 1}
	if l.name.kind == kindForeign || q.Qclass != dns.ClassINET || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR {
		reply.Rcode = dns.RcodeRefused
		return
	}
	view, err := s.node.Read(ctx, caller, node.Consistency{})
	if err != nil {
		reply.Rcode = dns.RcodeServerFailure
		return
	}
	reply.Rcode = l.find(view)
	if reply.Authoritative = reply.Rcode != dns.RcodeRefused; reply.Authoritative && len(reply.Answer) == 0 {
		reply.Ns = []dns.RR{l.soa()} // It tells resolvers how long a negative answer is valid; see RFC 2308.
	}
}

// find adds the records of the name, and returns the response code.
func (l *lookup) find(view node.View) int {
	exists := false
	switch hosts := view.Hosts(); l.name.kind {
	case kindParent:
		if exists = true; l.Qtype == dns.TypeSOA && dns.CountLabel(l.Name) == 1 {
			l.reply.Answer = []dns.RR{l.soa()}
		}
	case kindAddress:
		var ip netip.Addr
		if ip, exists = parseAddress(l.name.subject); exists {
			l.addAddresses(ip.String())
		}
	case kindHost:
		var host node.Host
		if host, exists = hosts.Visible(hosts.Named(l.name.subject)); exists {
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

// addService adds the records of the instances that a discovery returns, in a random order. It returns false if there are none.
func (l *lookup) addService(hosts node.Hosts, all iter.Seq[*registry.Instance]) bool {
	instances := make([]*registry.Instance, 0, 16)
	for i := range all {
		if i.Discoverable() && (l.name.tag == "" || node.HasTags(i, l.name.tag)) {
			instances = append(instances, i)
		}
	}
	rand.Shuffle(len(instances), func(a, b int) { instances[a], instances[b] = instances[b], instances[a] })
	if l.Qtype == dns.TypeSRV {
		l.addSRV(hosts, instances)
		return len(instances) > 0
	}
	addresses := make([]string, 0, 16)
	for _, i := range instances {
		addresses = append(addresses, i.Address)
	}
	l.addAddresses(addresses...)
	return len(instances) > 0
}

// addAddresses adds each IP address of the type of the question once. A name can't have both addresses and an alias, and only one
// alias. So a host name is added only if there is no IP address of any type.
func (l *lookup) addAddresses(addresses ...string) {
	seen, alias := map[netip.Addr]bool{}, ""
	for _, address := range addresses {
		ip, err := netip.ParseAddr(address)
		if err != nil {
			alias = address
			continue
		}
		wanted := l.Qtype == dns.TypeA && ip.Is4() || l.Qtype == dns.TypeAAAA && !ip.Is4() || l.Qtype == dns.TypeANY
		if wanted && !seen[ip] {
			l.reply.Answer = append(l.reply.Answer, l.addressRecord(l.Name, ip))
		}
		if seen[ip] = true; len(l.reply.Answer) == l.limit {
			return
		}
	}
	if len(seen) == 0 && alias != "" && slices.Contains([]uint16{dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeANY}, l.Qtype) {
		l.reply.Answer = []dns.RR{&dns.CNAME{Hdr: l.header(l.Name, dns.TypeCNAME), Target: dns.Fqdn(alias)}}
	}
}

// addSRV adds a record for each address and port, and the addresses of their targets.
func (l *lookup) addSRV(hosts node.Hosts, instances []*registry.Instance) {
	ports := map[string][]int{} // by address
	for _, i := range instances {
		if slices.Contains(ports[i.Address], i.Port) {
			continue
		}
		target := dns.Fqdn(i.Address)
		if ip, err := netip.ParseAddr(i.Address); err == nil {
			if target = addressName(ip, l.name.zone); ports[i.Address] == nil {
				l.reply.Extra = append(l.reply.Extra, l.addressRecord(target, ip))
			}
		}
		ports[i.Address] = append(ports[i.Address], i.Port)
		l.reply.Answer = append(l.reply.Answer, &dns.SRV{
			Hdr: l.header(l.Name, dns.TypeSRV), Priority: 1, Weight: uint16(hosts.WeightOf(i)), Port: uint16(i.Port), Target: target,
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

// soa returns the start of the zone. No other server copies the zone, so only the last field has an effect.
func (l *lookup) soa() dns.RR {
	zone := l.name.zone
	return &dns.SOA{
		Hdr: l.header(zone, dns.TypeSOA), Ns: "ns." + zone, Mbox: "hostmaster." + zone,
		Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: l.ttl,
	}
}

func (l *lookup) header(owner string, recordType uint16) dns.RR_Header {
	return dns.RR_Header{Name: owner, Rrtype: recordType, Class: dns.ClassINET, Ttl: l.ttl}
}
