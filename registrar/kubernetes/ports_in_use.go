package kubernetes

import (
	"context"
	"slices"
)

// choosePort sets the port at which the Pods of a slice are called. If the labels select none, as
// after a Service has got a second port, the Pods keep the port that the copies of their service
// use. Otherwise the next rolling update would leave the service without instances.
func (s *endpointSlice) choosePort(inUse []int) {
	s.port, s.portErr = s.labeledPort()
	if s.portErr == nil {
		return
	}
	candidates := slices.DeleteFunc(slices.Clone(inUse), func(number int) bool {
		return !slices.ContainsFunc(s.Ports, func(p port) bool { return p.Port == number })
	})
	if len(candidates) == 1 {
		s.port = candidates[0]
	}
}

func (c *Cluster) readPortsInUse(ctx context.Context) error {
	copies, err := c.Registered(ctx)
	if err != nil {
		return err
	}
	c.portsInUse = map[string][]int{}
	for _, i := range copies {
		addPorts(c.portsInUse, i.Service, i.Port)
	}
	return nil
}

// rememberPorts takes the ports in use from the slices whose labels are clear. A service keeps its
// earlier ports too while one of its slices is unclear, which includes a slice without Pods.
func (c *Cluster) rememberPorts(list []endpointSlice) {
	ports := map[string][]int{}
	for _, s := range list {
		if s.portErr == nil {
			addPorts(ports, s.service(), s.port)
		} else {
			addPorts(ports, s.service(), c.portsInUse[s.service()]...)
		}
	}
	c.portsInUse = ports
}

func addPorts(ports map[string][]int, service string, numbers ...int) {
	for _, number := range numbers {
		if !slices.Contains(ports[service], number) {
			ports[service] = append(ports[service], number)
		}
	}
}
