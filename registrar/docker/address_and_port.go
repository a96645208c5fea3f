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
)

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
	return "", 0, fmt.Errorf("container has no address in network %q (set by the %s label); its networks are %v",
		name, networkLabel, slices.Sorted(maps.Keys(c.NetworkSettings.Networks)))
}

// innerPort returns the port at which the application listens inside its container.
func innerPort(c details) (network.Port, error) {
	if text, ok := c.Config.Labels[portLabel]; ok {
		port, err := network.ParsePort(text)
		if err != nil {
			return port, fmt.Errorf("invalid %s label %q: must be a port such as 8080 or 53/udp", portLabel, text)
		}
		return port, nil
	}

	ports := slices.Collect(maps.Keys(c.Config.ExposedPorts))
	ports = slices.AppendSeq(ports, maps.Keys(c.NetworkSettings.Ports))
	slices.Sort(ports)
	ports = slices.Compact(ports)
	if _, inNetwork := c.Config.Labels[networkLabel]; len(ports) > 1 && !inNetwork {
		// Callers can reach only a published port, so it does not matter what else the image exposes.
		ports = slices.DeleteFunc(ports, func(port string) bool { return len(c.NetworkSettings.Ports[port]) == 0 })
	}
	if len(ports) == 1 && !strings.Contains(ports[0], "-") {
		return network.ParsePort(ports[0])
	}
	return network.Port{}, fmt.Errorf("container exposes either no ports or more than one; "+
		"set the %s label to the port inside the container", portLabel)
}

// published chooses among the bindings of a port.
// The address of the host is best, and a loopback address is worst.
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
			// This binding is for the other version of IP, so its port may not be open at the
			// host's address.
		case ip.IsLoopback():
			candidates = append(candidates, candidate{rank: rankLoopback, address: b.HostIP, port: port})
		default:
			candidates = append(candidates, candidate{rank: rankOther, address: b.HostIP, port: port})
		}
	}
	if len(candidates) == 0 {
		return "", 0, fmt.Errorf("container port %s is not published on %s; publish it or set the %s label",
			inner, e.Address, networkLabel)
	}

	best := slices.MinFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.address, b.address), cmp.Compare(a.port, b.port))
	})
	if best.rank == rankLoopback && !e.NodesOnLoopback {
		return "", 0, fmt.Errorf("container port %s is published only on loopback address %s, "+
			"which other machines cannot reach; publish it on %s or set the %s label",
			inner, best.address, e.Address, networkLabel)
	}
	return best.address, best.port, nil
}
