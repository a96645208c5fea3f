package dns

import (
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// asksFor reports whether a type of question asks for records of a type.
func asksFor(questionType, recordType uint16) bool {
	return questionType == recordType || questionType == dns.TypeANY
}

// addressType returns the type of the record for a valid IP address or host name. It is several
// times as fast as parsing, which matters because it is applied to all instances of a service.
func addressType(address string) uint16 {
	if strings.Contains(address, ":") {
		return dns.TypeAAAA
	}
	// The last label of a host name is never a number; see RFC 1123, section 2.1.
	rest := strings.TrimRightFunc(address, func(r rune) bool { return r >= '0' && r <= '9' })
	if rest != address && strings.HasSuffix(rest, ".") {
		return dns.TypeA
	}
	return dns.TypeCNAME
}

// keepAnswers deletes the elements whose addresses do not answer a type of question. A host name
// needs an alias (CNAME), and DNS allows no addresses beside an alias. So host names remain only if
// there is no IP address of any type.
func keepAnswers[T any](all []T, addressOf func(T) string, questionType uint16) []T {
	isIP := func(element T) bool { return addressType(addressOf(element)) != dns.TypeCNAME }
	if slices.ContainsFunc(all, isIP) {
		return slices.DeleteFunc(all, func(element T) bool {
			recordType := addressType(addressOf(element))
			return recordType == dns.TypeCNAME || !asksFor(questionType, recordType)
		})
	}
	switch questionType {
	case dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeANY:
		return all
	default:
		return nil
	}
}
