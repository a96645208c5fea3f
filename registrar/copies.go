package registrar

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// RegistryKind is a kind of registry from which a sync copies instances.
type RegistryKind string

// The kinds of registries.
const (
	Consul     RegistryKind = "consul"
	Kubernetes RegistryKind = "kubernetes"
	Cluster    RegistryKind = "cluster" // another cluster of Muster
)

// Owner returns the owner of the copies from the registry with a name, such as "consul:dc1".
func (k RegistryKind) Owner(name string) string { return string(k) + ":" + name }

// CopiedFrom returns the kind of registry from which an owner copies, or "" if its instances are
// not copies.
func CopiedFrom(owner string) RegistryKind {
	prefix, _, hasName := strings.Cut(owner, ":")
	kind := RegistryKind(prefix)
	if hasName && slices.Contains([]RegistryKind{Consul, Kubernetes, Cluster}, kind) {
		return kind
	}
	return ""
}

// IsCopy reports whether a sync has copied an instance from another registry.
func IsCopy(i *registry.Instance) bool { return CopiedFrom(i.Metadata[OwnerKey]) != "" }

// MayBeEmpty reports whether an empty list is normal for an owner, and no sign of wrong settings. The
// list from another site is empty while all its services are served here.
func MayBeEmpty(owner string) bool { return CopiedFrom(owner) == Cluster }

// CopyLease returns the lease of a copy. It is long, because a dead sync says nothing about the
// instances, and an operator needs time to react.
func CopyLease() *registry.Lease {
	return &registry.Lease{
		TTL:             registry.Duration(15 * time.Minute),
		DeregisterAfter: registry.Duration(deregisterAfter),
	}
}

// describeReplacedCopy says which copy a new instance replaces, or returns "". It names the tags
// that are lost, because Traefik drops a whole route if one instance lacks a tag of it.
func (c comparison) describeReplacedCopy(wanted *registry.Instance) string {
	if IsCopy(wanted) {
		return ""
	}
	for _, other := range c.registered[wanted.Service] {
		if !sameEndpoint(other, wanted) || !IsCopy(other) {
			continue
		}
		text := "replaces the copy from " + other.Metadata[OwnerKey]
		isKept := func(tag string) bool { return slices.Contains(wanted.Tags, tag) }
		if lost := slices.DeleteFunc(slices.Clone(other.Tags), isKept); len(lost) > 0 {
			text += fmt.Sprintf(", dropping tags %q", lost)
		}
		return text
	}
	return ""
}

// notInID matches what [CopyID] replaces. That includes slashes, because "a/../b" is no valid ID.
var notInID = regexp.MustCompile(`^\.|[^A-Za-z0-9._:-]`)

// CopyID returns a valid ID for a copy, from the parts that identify its original. For example,
// "web 1" and "node7" give "web-1:node7-5f0c1a2b". The hash at the end covers the owner and the
// whole parts, so IDs still differ if characters were replaced or cut off.
func CopyID(owner string, parts ...string) string {
	suffix := "-" + Hash(owner+"\x00"+strings.Join(parts, "\x00"))
	readable := notInID.ReplaceAllString(strings.Join(parts, ":"), "-")
	length := min(len(readable), registry.MaxNameBytes-len(suffix))
	return readable[:length] + suffix
}

// LastPartOf returns the last of the parts from which [CopyID] has made an ID, as far as the ID
// preserves it.
func LastPartOf(id string) string {
	readable, _, _ := strings.CutLast(id, "-")
	return readable[strings.LastIndex(readable, ":")+1:]
}
