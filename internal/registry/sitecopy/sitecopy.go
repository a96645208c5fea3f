// Package sitecopy recognizes instances that 'muster sync cluster' has copied from another site.
// The ID of a copied instance contains the name of its original site.
//
// The CLI and the server share this package. For example, the server uses it to exclude copied
// instances from rollouts and to record when a service fails over to another site.
//
// This package is not a stable API.
package sitecopy

// The site name is part of the ID rather than the metadata because history records do not include
// metadata. The replicated state depends on the ID format, so the format must not change.

import (
	"regexp"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// SinceKey is the key of the metadata that says since when the service of a copy has been served from
// its site, in the format of RFC 3339. The copy itself may be younger, because instances are replaced.
const SinceKey = "muster.since"

const (
	idPrefix    = "cluster:"
	sitePattern = `[A-Za-z0-9][A-Za-z0-9._-]{0,62}`
)

var (
	siteName = regexp.MustCompile(`^` + sitePattern + `$`)

	// copyID matches the owner, the original's ID and a hash: "cluster:west:10.2.0.7:8000-5f0c1a2b".
	copyID = regexp.MustCompile(`^` + idPrefix + `(` + sitePattern + `):.+-[0-9a-f]{8}$`)
)

// ValidSite reports whether a site can have a name: 1 to 63 characters of "A-Z a-z 0-9 . _ -", with a
// letter or a digit at the beginning.
func ValidSite(name string) bool { return siteName.MatchString(name) }

// Site returns the site from which the instance with an ID was copied, or "" if it is no such copy.
func Site(id string) string {
	if !strings.HasPrefix(id, idPrefix) { // The nodes ask this for every instance and transition.
		return ""
	}
	if match := copyID.FindStringSubmatch(id); match != nil {
		return match[1]
	}
	return ""
}

// Serves reports whether an instance is a discoverable copy from another site. i can be nil.
func Serves(i *registry.Instance) bool { return i != nil && i.Discoverable() && Site(i.ID) != "" }

// Since returns the time in [SinceKey]. Clients can set that to anything. If it is invalid, before 1970,
// or later than the time since which the copy has had its status, Since returns the latter.
func Since(i *registry.Instance) time.Time {
	latest := i.StatusSince.Time()
	since, err := time.Parse(time.RFC3339, i.Metadata[SinceKey])
	isPlausible := since.Unix() > 0 && !since.After(latest)
	if err != nil || !isPlausible {
		return latest
	}
	return since
}
