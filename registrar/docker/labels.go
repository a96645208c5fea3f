package docker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

const (
	labelPrefix  = "muster."
	serviceLabel = "muster.service"
	portLabel    = "muster.port"
	networkLabel = "muster.network"
	weightLabel  = "muster.weight"

	// oneOffLabel marks a container of `docker compose run`.
	// It has the labels of its service, but runs another command.
	oneOffLabel = "com.docker.compose.oneoff"
)

// instanceID returns an ID that stays the same if the container restarts with another port, so that
// the instance stays in maintenance. Other hosts can have containers with the same name, so the ID
// ends with the hash of the owner.
func (e *Engine) instanceID(name string) string {
	return name + "-" + registrar.Hash(e.Owner())
}

// instanceOf returns the instance that the labels of a container describe. It leaves out optional
// labels that are unknown or invalid, and returns a message for each. Refusing the container would
// let a rolling update with a typing error empty its service.
func (e *Engine) instanceOf(name string, c details) (i registry.Instance, ignored []string, err error) {
	labels := c.Config.Labels
	i = registry.Instance{
		Service:  labels[serviceLabel],
		ID:       e.instanceID(name),
		Metadata: map[string]string{},
		Lease:    registrar.Lease(),
	}
	i.Address, i.Port, err = e.endpointOf(c)
	if weight, parseErr := strconv.Atoi(labels[weightLabel]); parseErr == nil && weight == 0 {
		// The container is probably meant to get no traffic, so the default weight would be wrong.
		err = fmt.Errorf("invalid %s label %q: must be between 1 and 65535", weightLabel, labels[weightLabel])
	}

	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if !strings.HasPrefix(label, labelPrefix) {
			continue
		}
		if labelErr := e.checkLabel(label, labels[label]); labelErr != nil {
			ignored = append(ignored, fmt.Sprintf("ignoring the label %s: %v", label, labelErr))
		} else {
			_ = applyLabel(&i, label, labels[label]) // The check has applied it too.
		}
	}
	i, invalid := registrar.Prepare(e.Owner(), i)
	if err != nil {
		return i, ignored, err
	}
	return i, ignored, invalid
}

// checkLabel returns an error if a label would make a valid instance invalid.
func (e *Engine) checkLabel(label, value string) error {
	example := registry.Instance{Service: "example", Address: "localhost", Port: 1, Metadata: map[string]string{}}
	if err := applyLabel(&example, label, value); err != nil {
		return err
	}
	_, err := registrar.Prepare(e.Owner(), example)
	return err
}

// labelRefusal returns an entry that reports the ignored labels of a container. No instance has its ID.
func labelRefusal(of registrar.Entry, ignored []string) registrar.Entry {
	return registrar.Entry{
		Origin:   "labels of " + of.Origin,
		Instance: registry.Instance{Service: of.Instance.Service, ID: "labels of " + of.Instance.ID},
		Err:      errors.New(strings.Join(ignored, "; ")),
	}
}

func applyLabel(i *registry.Instance, label, value string) (err error) {
	switch label {
	case serviceLabel, portLabel, networkLabel: // see instanceOf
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
	case weightLabel:
		i.Weight, err = strconv.Atoi(value)
		if err != nil {
			return fmt.Errorf("%q is not a number between 1 and 65535", value)
		}
	case "muster.check-http":
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Path: value}}
	default:
		key, ok := strings.CutPrefix(label, "muster.meta.")
		if !ok {
			return errors.New("unknown label; see 'muster help sync docker' for the supported labels")
		}
		i.Metadata[key] = value
	}
	return nil
}
