package dns

import (
	"encoding/hex"
	"net/netip"
	"strings"

	"github.com/miekg/dns"
)

// The kinds of names. The first four are also the label that marks a name.
const (
	kindService = "service" // [tag.]name.service, or _name._tag.service
	kindHost    = "node"    // name.node
	kindAddress = "addr"    // 7f000001.addr, the target of an SRV record
	kindServers = "ns"      // all name servers; the SOA record has this name
	kindParent  = "parent"  // has no records, but names below it do
	kindUnknown = "unknown" // does not exist
	kindForeign = "foreign" // belongs to another domain
)

// name is a name in a question, in lower case.
type name struct {
	kind    string
	zone    string // such as "muster."
	subject string // the name of the service or host, or the address
	tag     string // of a service; "" means any
}

// parseName parses a name in the longest of the zones that contains it.
// The label of the data center may stand before the zone.
func parseName(text, datacenter string, zones []string) name {
	zone := ""
	for _, z := range zones {
		if len(z) > len(zone) && dns.IsSubDomain(z, text) {
			zone = z
		}
	}
	if zone == "" {
		return name{kind: kindForeign}
	}
	labels := dns.SplitDomainName(strings.ToLower(text))
	labels = labels[:len(labels)-dns.CountLabel(zone)]
	if last, rest := cutLast(labels); strings.EqualFold(last, datacenter) {
		labels = rest
	}
	n := name{kind: kindUnknown, zone: zone}
	kind, before := cutLast(labels)
	if strings.HasPrefix(kind, "_") { // The form of RFC 2782 may omit the label.
		kind, before = kindService, labels
	}
	isKind := kind == kindService || kind == kindHost || kind == kindAddress
	switch {
	case len(labels) == 0, isKind && len(before) == 0:
		n.kind = kindParent
	case kind == kindServers && len(before) == 0:
		n.kind = kindServers
	case kind != kindService && isKind:
		n.kind, n.subject = kind, strings.Join(before, ".")
	case kind != kindService:
	case len(before) == 1 && before[0][0] == '_':
		n.kind = kindParent
	case len(before) == 2 && before[0][0] == '_' && before[1][0] == '_':
		if n.kind, n.subject = kind, before[0][1:]; before[1] != "_tcp" {
			n.tag = before[1][1:]
		}
	default:
		service, tag := cutLast(before)
		n.kind, n.subject, n.tag = kind, service, strings.Join(tag, ".")
	}
	return n
}

func cutLast(labels []string) (last string, rest []string) {
	if len(labels) == 0 {
		return "", nil
	}
	return labels[len(labels)-1], labels[:len(labels)-1]
}

// addressName returns a name that contains an IP address. It has no data center, whose name need not be a valid label.
func addressName(ip netip.Addr, zone string) string {
	return hex.EncodeToString(ip.AsSlice()) + "." + kindAddress + "." + zone
}

// parseAddress returns the IP address in the first label of an [addressName].
func parseAddress(label string) (netip.Addr, bool) {
	b, err := hex.DecodeString(label)
	ip, ok := netip.AddrFromSlice(b)
	return ip, ok && err == nil
}
