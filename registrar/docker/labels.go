package docker

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

const (
	serviceLabel = "muster.service"
	portLabel    = "muster.port"
	networkLabel = "muster.network"

	// oneOffLabel marks a container of `docker compose run`.
	// It has the labels of its service, but runs another command.
	oneOffLabel = "com.docker.compose.oneoff"
)

// instanceID returns an ID that outlasts a restart with another port, so that a maintenance does too. Other hosts have
// containers with the same name, so it ends with the hash of the owner.
func (e *Engine) instanceID(name string) string { return name + "-" + registrar.Hash(e.Owner()) }

// instanceOf returns the instance that the labels of a container describe.
func (e *Engine) instanceOf(name string, c details) (i registry.Instance, err error) {
	i = registry.Instance{ID: e.instanceID(name), Metadata: map[string]string{}, Lease: registrar.Lease()}
	for _, label := range slices.Sorted(maps.Keys(c.Config.Labels)) {
		err = cmp.Or(err, applyLabel(&i, label, c.Config.Labels[label]))
	}
	if err == nil {
		i.Address, i.Port, err = e.endpointOf(c)
	}
	i, invalid := registrar.Prepare(e.Owner(), i)
	return i, cmp.Or(err, invalid)
}

func applyLabel(i *registry.Instance, label, value string) (err error) {
	switch label {
	case serviceLabel:
		i.Service = value
	case portLabel, networkLabel: // see endpointOf
	case registrar.OwnerKey: // No label can set the owner.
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
func (e *Engine) endpointOf(c details) (address string, port int, err error) {
	inner, err := innerPort(c)
	if err != nil {
		return "", 0, err
	}
	number := int(inner.Num())
	if c.HostConfig.NetworkMode == "host" {
		return e.Address, number, nil
	}
	name, inNetwork := c.Config.Labels[networkLabel]
	if !inNetwork {
		return e.published(inner, c.NetworkSettings.Ports[inner.String()])
	}
	joined := c.NetworkSettings.Networks[name]
	if address = cmp.Or(joined.IPAddress, joined.GlobalIPv6Address); address != "" {
		return address, number, nil
	}
	return "", 0, fmt.Errorf("it has no address in the network %q of the label %s; its networks are %v",
		name, networkLabel, slices.Sorted(maps.Keys(c.NetworkSettings.Networks)))
}

func innerPort(c details) (network.Port, error) {
	if text, ok := c.Config.Labels[portLabel]; ok {
		port, err := network.ParsePort(text)
		if err != nil {
			return port, fmt.Errorf("the label %s must be a port such as 8080 or 53/udp, not %q", portLabel, text)
		}
		return port, nil
	}
	ports := slices.AppendSeq(slices.Collect(maps.Keys(c.Config.ExposedPorts)), maps.Keys(c.NetworkSettings.Ports))
	slices.Sort(ports)
	if ports = slices.Compact(ports); len(ports) == 1 && !strings.Contains(ports[0], "-") {
		return network.ParsePort(ports[0])
	}
	return network.Port{}, fmt.Errorf("it does not expose exactly one port: set the label %s to the port inside the container", portLabel)
}

// published chooses among the bindings of a port. The address of the host is best, and a loopback address is worst.
func (e *Engine) published(inner network.Port, bindings []binding) (address string, port int, err error) {
	type candidate struct {
		rank    int
		address string
		port    int
	}
	host, _ := netip.ParseAddr(e.Address) // A name counts as IPv4.
	var candidates []candidate
	for _, b := range bindings {
		ip, _ := netip.ParseAddr(b.HostIP)
		switch port, _ := strconv.Atoi(b.HostPort); {
		case b.HostIP == "", ip == host, ip.IsUnspecified() && ip.Is6() == host.Is6():
			candidates = append(candidates, candidate{0, e.Address, port})
		case ip.IsUnspecified(): // The other version of IP may have another port.
		case ip.IsLoopback():
			candidates = append(candidates, candidate{2, b.HostIP, port})
		default:
			candidates = append(candidates, candidate{1, b.HostIP, port})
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
