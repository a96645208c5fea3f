package docker

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/musterhq/muster/cmd/muster/reconcile"
	"github.com/musterhq/muster/registry"
)

const (
	serviceLabel = "muster.service"
	portLabel    = "muster.port"
	networkLabel = "muster.network"

	// oneOffLabel marks a container of `docker compose run`. It has the labels of its service, but runs another command.
	oneOffLabel = "com.docker.compose.oneoff"
)

// instanceID returns an ID that outlasts a restart with another port, so that a maintenance does too. Other hosts have containers with the
// same name, so it ends with the hash of the owner.
func (e *Engine) instanceID(name string) string { return name + "-" + reconcile.Hash(e.Owner()) }

// instanceOf returns the instance that the labels of a container describe.
func (e *Engine) instanceOf(name string, c container.InspectResponse) (i registry.Instance, err error) {
	i = registry.Instance{ID: e.instanceID(name), Metadata: map[string]string{}, Lease: reconcile.Lease()}
	for _, label := range slices.Sorted(maps.Keys(c.Config.Labels)) {
		err = cmp.Or(err, applyLabel(&i, label, c.Config.Labels[label]))
	}
	if err == nil {
		i.Address, i.Port, err = e.endpointOf(c)
	}
	i, invalid := reconcile.Prepare(e.Owner(), i)
	return i, cmp.Or(err, invalid)
}

func applyLabel(i *registry.Instance, label, value string) (err error) {
	switch label {
	case serviceLabel:
		i.Service = value
	case portLabel, networkLabel: // see endpointOf
	case reconcile.OwnerKey: // No label can set the owner.
	case "muster.tags":
		for tag := range strings.SplitSeq(value, ",") {
			if tag = strings.TrimSpace(tag); tag != "" {
				i.Tags = append(i.Tags, tag)
			}
		}
	case "muster.zone":
		i.Zone = value
	case "muster.weight":
		if i.Weight, err = strconv.Atoi(value); err != nil || i.Weight == 0 {
			return fmt.Errorf("the label %s must be 1 to 65535, not %q", label, value)
		}
	case "muster.check-http":
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Path: value}}
	default:
		if key, ok := strings.CutPrefix(label, "muster.meta."); ok {
			i.Metadata[key] = value
		} else if strings.HasPrefix(label, "muster.") {
			return fmt.Errorf("the label %s is unknown; 'muster sync docker --help' lists the labels", label)
		}
	}
	return nil
}

// endpointOf returns where callers reach a container. It never guesses.
func (e *Engine) endpointOf(c container.InspectResponse) (address string, port int, err error) {
	inner, err := innerPort(c)
	if err != nil {
		return "", 0, err
	}
	if c.HostConfig.NetworkMode.IsHost() {
		return e.Address, int(inner.Num()), nil
	}
	name, inNetwork := c.Config.Labels[networkLabel]
	if !inNetwork {
		return e.published(inner, c.NetworkSettings.Ports[inner])
	}
	if n := c.NetworkSettings.Networks[name]; n != nil {
		if ip := cmp.Or(n.IPAddress, n.GlobalIPv6Address); ip.IsValid() {
			return ip.String(), int(inner.Num()), nil
		}
	}
	return "", 0, fmt.Errorf("it has no address in the network %q of the label %s; its networks are %v",
		name, networkLabel, slices.Sorted(maps.Keys(c.NetworkSettings.Networks)))
}

func innerPort(c container.InspectResponse) (network.Port, error) {
	if text, ok := c.Config.Labels[portLabel]; ok {
		port, err := network.ParsePort(text)
		if err != nil {
			return port, fmt.Errorf("the label %s must be a port such as 8080 or 53/udp, not %q", portLabel, text)
		}
		return port, nil
	}
	ports := slices.Collect(maps.Keys(c.Config.ExposedPorts))
	for port := range c.NetworkSettings.Ports {
		if _, exposed := c.Config.ExposedPorts[port]; !exposed {
			ports = append(ports, port)
		}
	}
	if len(ports) != 1 {
		return network.Port{}, fmt.Errorf("it has %d ports: set the label %s to the port inside the container", len(ports), portLabel)
	}
	return ports[0], nil
}

// published chooses among the bindings of a port. The address of the host is best, and a loopback address is worst.
func (e *Engine) published(inner network.Port, bindings []network.PortBinding) (address string, port int, err error) {
	type candidate struct {
		rank    int
		address string
		port    int
	}
	host, _ := netip.ParseAddr(e.Address) // A name counts as IPv4.
	var candidates []candidate
	for _, b := range bindings {
		switch port, _ := strconv.Atoi(b.HostPort); {
		case !b.HostIP.IsValid(), b.HostIP == host, b.HostIP.IsUnspecified() && b.HostIP.Is6() == host.Is6():
			candidates = append(candidates, candidate{0, e.Address, port})
		case b.HostIP.IsUnspecified(): // The other version of IP may have another port.
		case b.HostIP.IsLoopback():
			candidates = append(candidates, candidate{2, b.HostIP.String(), port})
		default:
			candidates = append(candidates, candidate{1, b.HostIP.String(), port})
		}
	}
	if len(candidates) == 0 {
		return "", 0, fmt.Errorf("its port %s is not published at %s: publish it, or set the label %s", inner, e.Address, networkLabel)
	}
	best := slices.MinFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.address, b.address), cmp.Compare(a.port, b.port))
	})
	return best.address, best.port, nil
}

// healthOf returns the health of a container that runs or is paused.
func healthOf(state *container.State) registry.Report {
	report := registry.Report{Status: registry.Unhealthy}
	switch h := cmp.Or(state.Health, new(container.Health)); {
	case state.Paused:
		report.Output = "the container is paused"
	case h.Status == "", h.Status == container.NoHealthcheck, h.Status == container.Healthy:
		report.Status = registry.Healthy
	case h.Status == container.Unhealthy && len(h.Log) > 0 && h.Log[len(h.Log)-1].ExitCode != 0:
		last := h.Log[len(h.Log)-1]
		report.Output = fmt.Sprintf("HEALTHCHECK exits with %d: %s", last.ExitCode, cmp.Or(strings.TrimSpace(last.Output), "no output"))
	default: // after a start or a pause
		report.Output = "HEALTHCHECK has not succeeded yet"
	}
	return report.Normalize()
}
