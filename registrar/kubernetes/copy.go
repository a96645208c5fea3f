package kubernetes

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// endpointSlice has the fields of an EndpointSlice that a copy needs.
type endpointSlice struct {
	Metadata    objectMetadata
	AddressType string // IPv4, IPv6 or FQDN
	Ports       []port
	Endpoints   []endpoint

	// [endpointSlice.choosePort] sets these fields.
	port    int   // 0 if it is in doubt
	portErr error // why the labels select no port
}

type objectMetadata struct {
	Name, Namespace string
	Labels          map[string]string
}

// port is a port of the Pods, with the name that it has in their Service.
type port struct {
	Name string
	Port int
}

type endpoint struct {
	Addresses  []string // Only the first has a meaning.
	Zone       string
	TargetRef  struct{ Kind, Name string }
	Conditions struct {
		Ready, Serving *bool // nil means true
		Terminating    bool
	}
}

// entries returns one entry for each service, Pod and port.
//
// A Pod can be in several slices: behind two Services with the same label, and while it moves to
// another slice. The first of the best entries wins.
func (c *Cluster) entries(list []endpointSlice) []registrar.Entry {
	for n := range list {
		list[n].choosePort(c.portsInUse[list[n].service()])
	}
	preferIPv4(list)
	// A Service for one version comes before one for all Pods, so that the copies have a version.
	slices.SortStableFunc(list, func(a, b endpointSlice) int {
		return cmp.Compare(len(b.metadata()), len(a.metadata()))
	})

	var entries []registrar.Entry
	positions := map[api.InstanceName]int{}
	for _, slice := range list {
		if !c.Services.Match(slice.Metadata.Labels[serviceLabel]) {
			continue
		}
		for _, e := range slice.entries(c.Owner) {
			position, isDuplicate := positions[e.Key()]
			switch {
			case !isDuplicate:
				positions[e.Key()] = len(entries)
				entries = append(entries, e)
			case isBetter(e, entries[position]):
				entries[position] = e
			}
		}
	}
	return entries
}

// preferIPv4 removes a Pod from the slices for IPv6 if it is in one for IPv4, in whatever state.
// Kubernetes updates the two one after the other, and the copy must keep its address meanwhile.
func preferIPv4(list []endpointSlice) {
	hasIPv4 := map[podPort]bool{}
	for _, s := range list {
		if s.AddressType == "IPv4" {
			for _, pod := range s.Endpoints {
				hasIPv4[s.podPort(pod)] = true
			}
		}
	}
	for n, s := range list {
		if s.AddressType == "IPv6" {
			list[n].Endpoints = slices.DeleteFunc(s.Endpoints, func(pod endpoint) bool {
				return pod.TargetRef.Kind == "Pod" && hasIPv4[s.podPort(pod)]
			})
		}
	}
}

// podPort identifies a copy: one port of one Pod in one service.
type podPort struct {
	service, namespace, pod string
	port                    int
}

func (s *endpointSlice) podPort(pod endpoint) podPort {
	return podPort{
		service:   s.Metadata.Labels[serviceLabel],
		namespace: s.Metadata.Namespace,
		pod:       pod.TargetRef.Name,
		port:      s.port,
	}
}

// isBetter prefers a valid entry to a refused one, and then a healthy entry to an unhealthy one.
func isBetter(e, other registrar.Entry) bool {
	if (e.Err == nil) != (other.Err == nil) {
		return e.Err == nil
	}
	return e.Health.Status == registry.Healthy && other.Health.Status != registry.Healthy
}

func (s *endpointSlice) entries(owner string) (entries []registrar.Entry) {
	if len(s.Endpoints) == 0 {
		return nil // The slice of a Service without Pods has no ports either.
	}
	// If their port is known, the Pods are copied in spite of a wrong label, because a typing error
	// must not take a running service out of discovery.
	err := s.portErr
	if err == nil {
		err = s.checkLabels()
	} else if s.port != 0 {
		err = fmt.Errorf("%w; its Pods are copied with the port that is already in use", err)
	}
	if err != nil {
		entries = append(entries, s.refusal(err))
	}

	for _, pod := range s.Endpoints {
		if pod.Conditions.Terminating || len(pod.Addresses) == 0 {
			continue
		}
		if s.portErr == nil || s.port != 0 {
			entries = append(entries, s.entry(owner, pod, s.port))
			continue
		}

		// The copy of the Pod stays if the Pod still has its port. Without any port, as after a wrong
		// targetPort, only the address tells which copy that is.
		refused := s.refusal(s.portErr)
		refused.Health = pod.health()
		for _, p := range s.Ports {
			refused.Instance = s.entry(owner, pod, p.Port).Instance
			entries = append(entries, refused)
		}
		if len(s.Ports) == 0 {
			refused.Instance = registry.Instance{Service: refused.Instance.Service, Address: pod.Addresses[0]}
			entries = append(entries, refused)
		}
	}
	return entries
}

// entry returns the entry for one port of a Pod.
func (s *endpointSlice) entry(owner string, pod endpoint, port int) registrar.Entry {
	name := pod.name() + "." + s.Metadata.Namespace
	copied, err := registrar.Prepare(owner, registry.Instance{
		Service:  s.Metadata.Labels[serviceLabel],
		ID:       registrar.CopyID(owner, name, strconv.Itoa(port)),
		Address:  pod.Addresses[0],
		Port:     port,
		Zone:     pod.Zone,
		Metadata: s.metadata(),
		Lease:    registrar.CopyLease(),
	})
	origin := "endpoint " + pod.name() + " (Service " + s.serviceName() + ")"
	return registrar.Entry{Origin: origin, Instance: copied, Health: pod.health(), Err: err}
}

// refusal returns an entry that reports a wrong label of the slice's Service.
func (s *endpointSlice) refusal(err error) registrar.Entry {
	return registrar.Entry{
		Origin:   "Service " + s.serviceName(),
		Instance: registry.Instance{Service: s.service(), ID: s.serviceName()},
		Err:      err,
	}
}

// serviceName returns the namespace and the name of the slice's Service, such as "shop/payments".
func (s *endpointSlice) serviceName() string {
	name := cmp.Or(s.Metadata.Labels["kubernetes.io/service-name"], s.Metadata.Name)
	return s.Metadata.Namespace + "/" + name
}

// name returns the name of the Pod. An endpoint that somebody has written by hand may have none.
func (e *endpoint) name() string {
	if e.TargetRef.Kind == "Pod" {
		return e.TargetRef.Name
	}
	return e.Addresses[0]
}

// health also looks at Serving, because publishNotReadyAddresses makes each endpoint ready.
func (e *endpoint) health() registry.Report {
	isFalse := func(condition *bool) bool { return condition != nil && !*condition }
	if isFalse(e.Conditions.Ready) || isFalse(e.Conditions.Serving) {
		return registry.Report{Status: registry.Unhealthy, Output: "the Pod is not ready"}
	}
	return registry.Report{Status: registry.Healthy}
}
