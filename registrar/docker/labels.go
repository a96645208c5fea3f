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

// instanceID returns an ID that stays the same if the container restarts with another port, so that the instance stays
// in maintenance. Other hosts can have containers with the same name, so the ID ends with the hash of the owner.
func (e *Engine) instanceID(name string) string {
	return name + "-" + registrar.Hash(e.Owner())
}

// instanceOf returns the instance that the labels of a container describe.
func (e *Engine) instanceOf(name string, c details) (i registry.Instance, err error) {
	i = registry.Instance{ID: e.instanceID(name), Metadata: map[string]string{}, Lease: registrar.Lease()}
	for _, label := range slices.Sorted(maps.Keys(c.Config.Labels)) {
		// The loop goes on after an error, because even a refused entry needs the name of its service.
		labelErr := applyLabel(&i, label, c.Config.Labels[label])
		if err == nil {
			err = labelErr
		}
	}
	if err == nil {
		i.Address, i.Port, err = e.endpointOf(c)
	}
	i, invalid := registrar.Prepare(e.Owner(), i)
	if err != nil {
		return i, err
	}
	return i, invalid
}

func applyLabel(i *registry.Instance, label, value string) (err error) {
	switch label {
	case serviceLabel:
		i.Service = value
	case portLabel, networkLabel: // see endpointOf
	case registrar.OwnerKey: // No label can set the owner.
	case "muster.tags":
		for tag := range strings.SplitSeq(value, ",") {
			tag = strings.TrimSpace(tag)
			if tag != "" {
				i.Tags = append(i.Tags, tag)
			}
		}
	case "muster.zone":
		i.Zone = value
	case "muster.weight":
		i.Weight, err = strconv.Atoi(value)
		if err != nil || i.Weight == 0 {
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
	address = cmp.Or(joined.IPAddress, joined.GlobalIPv6Address)
	if address != "" {
		return address, number, nil
	}
	return "", 0, fmt.Errorf("it has no address in the network %q of the label %s; its networks are %v",
		name, networkLabel, slices.Sorted(maps.Keys(c.NetworkSettings.Networks)))
}

// innerPort returns the port at which the application listens inside its container.
func innerPort(c details) (network.Port, error) {
	if text, ok := c.Config.Labels[portLabel]; ok {
		port, err := network.ParsePort(text)
		if err != nil {
			return port, fmt.Errorf("the label %s must be a port such as 8080 or 53/udp, not %q", portLabel, text)
		}
		return port, nil
	}

	ports := slices.Collect(maps.Keys(c.Config.ExposedPorts))
	ports = slices.AppendSeq(ports, maps.Keys(c.NetworkSettings.Ports))
	slices.Sort(ports)
	ports = slices.Compact(ports)
	if len(ports) == 1 && !strings.Contains(ports[0], "-") {
		return network.ParsePort(ports[0])
	}
	return network.Port{}, fmt.Errorf("it does not expose exactly one port: "+
		"set the label %s to the port inside the container", portLabel)
}

// published chooses among the bindings of a port. The address of the host is best, and a loopback address is worst.
func (e *Engine) published(inner network.Port, bindings []binding) (address string, port int, err error) {
	const (
		rankHost = iota
		rankOther
		rankLoopback
	)
	type candidate struct {
		rank    int
		address string
		port    int
	}
	host, _ := netip.ParseAddr(e.Address) // If the address is a DNS name, the host counts as IPv4.
	var candidates []candidate
	for _, b := range bindings {
		ip, _ := netip.ParseAddr(b.HostIP)
		port, _ := strconv.Atoi(b.HostPort)
		switch {
		case b.HostIP == "", ip == host, ip.IsUnspecified() && ip.Is6() == host.Is6():
			candidates = append(candidates, candidate{rank: rankHost, address: e.Address, port: port})
		case ip.IsUnspecified():
			// This binding is for the other version of IP, so its port may not be open at the host's address.
		case ip.IsLoopback():
			candidates = append(candidates, candidate{rank: rankLoopback, address: b.HostIP, port: port})
		default:
			candidates = append(candidates, candidate{rank: rankOther, address: b.HostIP, port: port})
		}
	}
	if len(candidates) == 0 {
		return "", 0, fmt.Errorf("its port %s is not published at %s: publish it, or set the label %s",
			inner, e.Address, networkLabel)
	}

	best := slices.MinFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.address, b.address), cmp.Compare(a.port, b.port))
	})
	return best.address, best.port, nil
}
