package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

// How long before its expiry a CA or a certificate causes a warning. A CA gets more time, because
// its rotation involves every client.
const (
	caExpiryWarning = 90 * 24 * time.Hour
	expiryWarning   = 30 * 24 * time.Hour
)

const tlsAdvice = "Check that --tls-dir on each node contains a valid certificate from 'muster tls issue'. " +
	"Each node's ca.crt must include every CA that issued a node certificate."

// checkCertificates reports the certificates that expire soon. It looks at the nodes' certificates,
// their CAs, and the operator's certificate that this command uses.
func (s *survey) checkCertificates() (f findings) {
	var expiries []time.Time
	checkExpiry := func(expiry time.Time, warning time.Duration, node, what, advice string) {
		expiries = append(expiries, expiry)
		left := time.Until(expiry)
		date := expiry.Local().Format(time.DateTime)
		switch {
		case left < 0:
			f.add(Failed, node, what+" expired at "+date, advice)
		case left < warning:
			f.add(Warning, node, fmt.Sprintf("%s expires at %s (%s)", what, date, humanize.Time(expiry)), advice)
		}
	}

	// The nodes normally share their CAs, so each CA is reported once, with the names of its nodes.
	// A certificate that ends with its CA is not reported, because renewing it would not help.
	cas := map[time.Time][]string{}
	servicesCAs := map[time.Time][]string{}
	for _, n := range s.nodes {
		if n.TLS == nil {
			continue
		}
		caExpiry := n.TLS.CAExpiresAt.UTC()
		cas[caExpiry] = append(cas[caExpiry], n.ID)
		if services := n.TLS.Services; services != nil {
			expiry := services.ExpiresAt.UTC()
			servicesCAs[expiry] = append(servicesCAs[expiry], n.ID)
		}
		if n.TLS.ExpiresAt.Before(caExpiry) {
			checkExpiry(n.TLS.ExpiresAt, expiryWarning, n.ID, "the certificate of "+n.ID,
				"Renew it with 'muster tls issue --node', and copy it to the node.")
		}
		if n.TLS.ReloadError != "" {
			f.add(Failed, n.ID, n.ID+" failed to reload a TLS file: "+n.TLS.ReloadError,
				"Copy the entire TLS directory to the node again. "+
					"The node is still using the previous files, but it cannot be restarted until this is fixed.")
		}
	}
	if len(cas) == 0 {
		return f.orOK("the cluster is insecure: TLS and tokens are disabled")
	}

	checkCAs := func(nodesByExpiry map[time.Time][]string, what, advice string) {
		for _, expiry := range slices.SortedFunc(maps.Keys(nodesByExpiry), time.Time.Compare) {
			checkExpiry(expiry, caExpiryWarning, "", what+" on "+strings.Join(nodesByExpiry[expiry], ", "), advice)
		}
	}
	checkCAs(cas, "the CA",
		"The cluster cannot run with an expired CA. Rotate it as described in docs/guides/rotation.md.")
	checkCAs(servicesCAs, "the services CA",
		"An expired CA breaks all mTLS calls. Rotate it as described in docs/guides/mutual-tls.md.")
	f = append(f, s.compareServicesCAs()...)

	own := s.client.CertificateExpiry()
	if _, endsWithCA := cas[own.UTC()]; !own.IsZero() && !endsWithCA {
		checkExpiry(own, expiryWarning, "", "the certificate in --tls-dir",
			"Renew it with 'muster tls issue --operator'.")
	}
	first := slices.MinFunc(expiries, time.Time.Compare)
	unchecked := s.nodesThat(func(n *node) bool { return n.TLS == nil })
	return f.orOKWithout(unchecked, "no certificate expires before %s", first.Local().Format(time.DateOnly))
}

// compareServicesCAs reports if the nodes have different CAs for services.
// During a correct rotation, the CAs differ, but each node still trusts the issuers of all other
// nodes.
func (s *survey) compareServicesCAs() (f findings) {
	nodes := slices.DeleteFunc(s.responding(), func(n *node) bool { return n.TLS == nil })
	var described []string
	var differ, untrusted, anyCA bool
	for _, n := range nodes {
		own := n.TLS.Services
		if own == nil {
			described = append(described, n.ID+" has no services CA")
			continue
		}
		anyCA = true
		trusted := strings.Join(own.Trusted, " and ")
		described = append(described,
			fmt.Sprintf("%s issues certificates from CA %s and trusts %s", n.ID, own.Issuer, trusted))
		for _, other := range nodes {
			theirs := cmp.Or(other.TLS.Services, &auth.ServicesStatus{})
			same := own.Issuer == theirs.Issuer && slices.Equal(own.Trusted, theirs.Trusted)
			differ = differ || !same
			untrusted = untrusted || !slices.Contains(theirs.Trusted, own.Issuer)
		}
	}

	const advice = "Copy the same services.crt and services.key to all nodes."
	text := "the services CA differs between nodes: " + strings.Join(described, ", ")
	switch {
	case untrusted:
		f.add(Failed, "", text, advice+" Until then, calls and health checks that use mTLS may fail.")
	case differ:
		f.add(Warning, "", text, advice+" If a CA rotation is in progress, do this before continuing the rotation.")
	case !anyCA && slices.ContainsFunc(s.tokens, func(t api.Token) bool { return len(t.Permissions.Identity) > 0 }):
		f.add(Warning, "",
			"some tokens grant permission to request mTLS certificates, but no node has a services CA to issue them",
			"Run 'muster tls init' to create the CA. "+advice)
	}
	return f
}

// checkGossipKeys reports if a node encrypts with a key that another one lacks.
// A correct rotation never causes that.
func (s *survey) checkGossipKeys() (f findings) {
	nodes := slices.DeleteFunc(s.responding(), func(n *node) bool { return n.TLS == nil })
	var keys []string
	differ := false
	for _, n := range nodes {
		keys = append(keys, n.ID+" has "+strings.Join(n.TLS.GossipKeys, " and "))
		for _, other := range nodes {
			differ = differ || !slices.Contains(other.TLS.GossipKeys, n.TLS.GossipKeys[0])
		}
	}
	if differ {
		f.add(Failed, "", "gossip key fingerprints differ: "+strings.Join(keys, ", "),
			"Copy the same gossip.keys to all nodes. Until then, new nodes may not find the cluster.")
	}
	return f
}
