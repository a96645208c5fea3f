package cluster

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/registry/versionrank"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// list returns the entries for the registrar, and the status of each chosen service. remote is nil if
// the other cluster was never read.
//
// An entry that can't be registered is listed even while its service is served here. So the operator
// learns of the problem before a failover depends on it.
func (s *Source) list(local, remote *view) (entries []registrar.Entry, statuses []Status) {
	since := map[string]time.Time{}
	for _, name := range s.serviceNames(local, remote) {
		status := Status{Service: name, Local: len(originals(local, name))}
		var copies, refused []registrar.Entry
		if remote != nil && remote.me.Permissions.Allows(auth.Read, name) {
			copies, refused = s.copiesOf(name, local, remote)
			status.State = stateOf(status.Local, len(copies), len(refused))
			status.Remote = len(copies)
		} else {
			copies = s.keptCopies(name, local)
		}
		statuses = append(statuses, status)
		for _, e := range refused {
			e.Withdrawn = e.Withdrawn || status.Local > 0 // The end of a failover removes all copies.
			entries = append(entries, e)
		}
		if status.Local > 0 || len(copies) == 0 {
			continue
		}

		since[name] = s.copiedSince(name, local)
		for _, e := range copies {
			e.Instance.Metadata[sitecopy.SinceKey] = since[name].UTC().Format(time.RFC3339)
			entries = append(entries, e)
		}
	}
	s.since = since
	return entries, statuses
}

// serviceNames returns the sorted names of the chosen services that either cluster has, and the
// patterns that match none of them.
func (s *Source) serviceNames(local, remote *view) []string {
	names := slices.Collect(maps.Keys(local.services))
	if remote != nil {
		names = slices.AppendSeq(names, maps.Keys(remote.services))
	}
	for _, pattern := range s.Services {
		if !slices.ContainsFunc(names, auth.Patterns{pattern}.Match) {
			names = append(names, registry.FoldName(pattern))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// copiesOf returns what a failover of a service would register, and what it would have to refuse.
func (s *Source) copiesOf(name string, local, remote *view) (copies, refused []registrar.Entry) {
	// A copy does not show that its original comes from Consul, so it gets the scaled weight.
	scale := weight.ScaleOf(slices.Values(originals(remote, name)))
	for _, original := range bestRankedOriginals(remote, name) {
		e := s.copyOf(scale.Apply(original))
		if e.Err == nil {
			e.Err = local.me.Require(auth.Write, name)
		}
		if e.Err == nil {
			copies = append(copies, e)
		} else {
			refused = append(refused, e)
		}
	}
	return copies, refused
}

// originals returns the healthy instances of a service that are not copies from another site.
func originals(v *view, name string) []*registry.Instance {
	return slices.DeleteFunc(v.instancesOf(name), func(i *registry.Instance) bool {
		return registrar.CopiedFrom(i.Metadata[registrar.OwnerKey]) == registrar.Cluster
	})
}

// bestRankedOriginals returns the originals that the DNS of their cluster would return.
func bestRankedOriginals(v *view, name string) []*registry.Instance {
	instances := originals(v, name)
	if len(instances) == 0 {
		return nil
	}
	policy := v.services[name].policy
	rankOf, best := versionrank.Ranks(policy, slices.Values(instances))
	return slices.DeleteFunc(instances, func(i *registry.Instance) bool { return rankOf(i) > best })
}

// existingCopies returns the healthy copies of a service that belong to this sync.
func (s *Source) existingCopies(name string, local *view) []*registry.Instance {
	return slices.DeleteFunc(local.instancesOf(name), func(i *registry.Instance) bool {
		return i.Metadata[registrar.OwnerKey] != s.Owner
	})
}

// keptCopies returns the existing copies of a service as entries, so that they stay.
func (s *Source) keptCopies(name string, local *view) (entries []registrar.Entry) {
	for _, i := range s.existingCopies(name, local) {
		instance, err := registrar.Prepare(s.Owner, *i)
		entries = append(entries, registrar.Entry{Origin: "copy " + i.ID, Instance: instance, Err: err})
	}
	return entries
}

// copiedSince returns since when a service has been copied. The existing copies keep that time across
// a restart of the sync.
func (s *Source) copiedSince(name string, local *view) time.Time {
	since, isKnown := s.since[name]
	if !isKnown {
		since = time.Now()
	}
	for _, i := range s.existingCopies(name, local) {
		if earlier := sitecopy.Since(i); earlier.Before(since) {
			since = earlier
		}
	}
	return since
}

var errLoopback = errors.New("remote instance has a loopback address, which cannot be reached from this site")

// copyOf returns the copy of an instance. It has no checks, because the other site runs them.
func (s *Source) copyOf(original *registry.Instance) registrar.Entry {
	// The time is set later, but the key must count against the limit for metadata now.
	metadata := map[string]string{sitecopy.SinceKey: ""}
	maps.Copy(metadata, original.Metadata)

	// The owner is also the first part of the ID, where [sitecopy.Site] finds the site.
	id := registrar.CopyID(s.Owner, s.Owner, original.ID)
	instance, err := registrar.Prepare(s.Owner, registry.Instance{
		Service:  original.DisplayService(),
		ID:       id,
		Address:  original.Address,
		Port:     original.Port,
		Zone:     original.Zone,
		Weight:   original.Weight,
		Tags:     slices.DeleteFunc(slices.Clone(original.Tags), func(tag string) bool { return tag == "" }),
		Metadata: metadata,
		Identity: original.Identity,
		Lease:    registrar.CopyLease(),
	})
	e := registrar.Entry{Origin: original.Service + " " + original.ID, Instance: instance, Err: err}
	if isLoopback(original.Address) && !slices.ContainsFunc(s.RemoteHosts, isLoopback) {
		e.Err = errLoopback
		e.Withdrawn = true
	}
	return e
}

func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host) // A name gives the zero value, which is not on loopback.
	return ip.IsLoopback() || host == "localhost"
}
