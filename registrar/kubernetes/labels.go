package kubernetes

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	labelPrefix    = "muster."
	serviceLabel   = "muster.service"
	portLabel      = "muster.port"
	metadataPrefix = "muster.meta."
)

// chosenPort returns the port at which the Pods of a slice are called. It never guesses.
func (s *endpointSlice) chosenPort() (int, error) {
	if len(s.Ports) == 0 {
		return 0, errors.New("its Pods have no port: check the ports of the Service, and their targetPort")
	}
	wanted, hasLabel := s.Metadata.Labels[portLabel]
	if !hasLabel {
		// One number may be listed twice, for TCP and for UDP.
		first := s.Ports[0].Port
		if slices.ContainsFunc(s.Ports, func(p port) bool { return p.Port != first }) {
			return 0, fmt.Errorf("it has several ports: set the label %s to one of %s", portLabel, s.describePorts())
		}
		return first, nil
	}

	for _, p := range s.Ports {
		if p.Name == wanted || strconv.Itoa(p.Port) == wanted {
			return p.Port, nil
		}
	}
	return 0, fmt.Errorf("the label %s is %q, but its Pods have the ports %s", portLabel, wanted, s.describePorts())
}

// describePorts returns a text such as "http (8080), metrics (9090)".
func (s *endpointSlice) describePorts() string {
	var ports []string
	for _, p := range s.Ports {
		text := strconv.Itoa(p.Port)
		if p.Name != "" {
			text = fmt.Sprintf("%s (%d)", p.Name, p.Port)
		}
		ports = append(ports, text)
	}
	slices.Sort(ports)
	return strings.Join(ports, ", ")
}

func (s *endpointSlice) metadata() map[string]string {
	metadata := map[string]string{}
	for label, value := range s.Metadata.Labels {
		if key, ok := strings.CutPrefix(label, metadataPrefix); ok {
			metadata[key] = value
		}
	}
	return metadata
}

// checkLabels returns an error if a label looks like one of the sync, but is none.
func (s *endpointSlice) checkLabels() error {
	for _, label := range slices.Sorted(maps.Keys(s.Metadata.Labels)) {
		isKnown := label == serviceLabel || label == portLabel || strings.HasPrefix(label, metadataPrefix)
		if strings.HasPrefix(label, labelPrefix) && !isKnown {
			return fmt.Errorf("the label %s is ignored; 'muster sync kubernetes --help' lists the labels", label)
		}
	}
	return nil
}
