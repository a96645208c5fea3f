package dns

import (
	"encoding/hex"
	"net/netip"
	"strings"

	"github.com/miekg/dns"
)

// The kinds of names. The value of each of the first four is also the DNS label that marks a name
// of this kind.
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
	tag     string // the tag that the instances of a service must have; "" means all instances
	port    string // the name of the port that they must have; "" means their default port
}

// parseName parses a name in the longest of the zones that contains it.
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
	plain := labels
	if last, rest := cutLast(labels); strings.EqualFold(last, datacenter) {
		plain = rest
	}
	if n := parseLabels(plain, zone); n.kind != kindUnknown {
		return n
	}
	return parseQualified(labels, datacenter, zone)
}

// parseQualified parses labels that end with "NAME.dc", "NAME.port" or both, in either order.
func parseQualified(labels []string, datacenter, zone string) name {
	values := map[string]string{} // by qualifier
	for {
		qualifier, rest := cutLast(labels)
		isQualifier := qualifier == "dc" || qualifier == "port"
		if !isQualifier || values[qualifier] != "" {
			break
		}
		values[qualifier], labels = cutLast(rest)
	}
	if dc := values["dc"]; dc != "" && !strings.EqualFold(dc, datacenter) {
		return name{kind: kindUnknown, zone: zone}
	}
	n := parseLabels(labels, zone)
	n.port = values["port"]
	return n
}

// parseLabels parses the labels that stand before the data center, the port and the zone.
func parseLabels(labels []string, zone string) name {
	n := name{kind: kindUnknown, zone: zone}
	kind, before := cutLast(labels)
	if startsWithUnderscore(kind) {
		// A name in the form of RFC 2782 may omit the label "service".
		kind = kindService
		before = labels
	}
	needsSubject := kind == kindService || kind == kindHost || kind == kindAddress
	switch {
	case len(labels) == 0, needsSubject && len(before) == 0:
		n.kind = kindParent
	case kind == kindServers && len(before) == 0:
		n.kind = kindServers
	case kind == kindHost, kind == kindAddress:
		n.kind = kind
		n.subject = strings.Join(before, ".")
	case kind == kindService:
		n = parseServiceName(before, zone)
	}
	return n
}

// parseServiceName parses the labels before "service", of which there is at least one.
func parseServiceName(labels []string, zone string) name {
	if len(labels) == 1 && startsWithUnderscore(labels[0]) {
		return name{kind: kindParent, zone: zone} // _tag is the parent of _name._tag.
	}

	n := name{kind: kindService, zone: zone}
	if isRFC2782(labels) {
		n.subject = labels[0][1:]
		if labels[1] != "_tcp" {
			n.tag = labels[1][1:]
		}
		return n
	}
	service, tag := cutLast(labels)
	n.subject = service
	n.tag = strings.Join(tag, ".")
	return n
}

// isRFC2782 reports whether labels have the form _name._tag.
func isRFC2782(labels []string) bool {
	if len(labels) != 2 {
		return false
	}
	return startsWithUnderscore(labels[0]) && startsWithUnderscore(labels[1])
}

func startsWithUnderscore(label string) bool { return strings.HasPrefix(label, "_") }

func cutLast(labels []string) (last string, rest []string) {
	if len(labels) == 0 {
		return "", nil
	}
	return labels[len(labels)-1], labels[:len(labels)-1]
}

// addressName returns a name that contains an IP address. The name omits the data center, because
// the name of a data center need not be a valid DNS label.
func addressName(ip netip.Addr, zone string) string {
	return hex.EncodeToString(ip.AsSlice()) + "." + kindAddress + "." + zone
}

// parseAddress returns the IP address in the first label of an [addressName].
func parseAddress(label string) (netip.Addr, bool) {
	b, err := hex.DecodeString(label)
	ip, ok := netip.AddrFromSlice(b)
	return ip, ok && err == nil
}
