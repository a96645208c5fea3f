package kubernetes

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/registry"
)

const (
	labelPrefix    = "muster."
	serviceLabel   = "muster.service"
	portLabel      = "muster.port"
	metadataPrefix = "muster.meta."
)

// service returns the folded name of the slice's service in Muster.
func (s *endpointSlice) service() string { return registry.FoldName(s.Metadata.Labels[serviceLabel]) }

// labeledPort returns the port that the labels of a slice select. It never guesses.
func (s *endpointSlice) labeledPort() (int, error) {
	if len(s.Ports) == 0 {
		return 0, errors.New("no ports found for the Service's Pods; check the Service's ports and their targetPort")
	}
	wanted, hasLabel := s.Metadata.Labels[portLabel]
	if !hasLabel {
		// One number may be listed twice, for TCP and for UDP.
		first := s.Ports[0].Port
		if slices.ContainsFunc(s.Ports, func(p port) bool { return p.Port != first }) {
			return 0, fmt.Errorf("the Service has multiple ports; set the %s label to one of %s",
				portLabel, s.describePorts())
		}
		return first, nil
	}

	for _, p := range s.Ports {
		if p.Name == wanted || strconv.Itoa(p.Port) == wanted {
			return p.Port, nil
		}
	}
	return 0, fmt.Errorf("invalid %s label %q: must be one of the Pod's ports: %s",
		portLabel, wanted, s.describePorts())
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
			return fmt.Errorf("ignoring unknown label %s; see 'muster help sync kubernetes' for the supported labels",
				label)
		}
	}
	return nil
}
