package docker

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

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

// instanceID returns an ID that stays the same if the container restarts with another port, so that
// the instance stays in maintenance. Other hosts can have containers with the same name, so the ID
// ends with the hash of the owner.
func (e *Engine) instanceID(name string) string {
	return name + "-" + registrar.Hash(e.Owner())
}

// instanceOf returns the instance that the labels of a container describe.
func (e *Engine) instanceOf(name string, c details) (i registry.Instance, err error) {
	i = registry.Instance{ID: e.instanceID(name), Metadata: map[string]string{}, Lease: registrar.Lease()}
	for _, label := range slices.Sorted(maps.Keys(c.Config.Labels)) {
		// The loop goes on after an error, because even a refused entry needs the name of its
		// service.
		labelErr := applyLabel(&i, label, c.Config.Labels[label])
		if err == nil {
			err = labelErr
		}
	}
	var endpointErr error
	i.Address, i.Port, endpointErr = e.endpointOf(c)
	if err == nil {
		err = endpointErr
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
			return fmt.Errorf("invalid %s label %q: must be between 1 and 65535", label, value)
		}
	case "muster.check-http":
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Path: value}}
	default:
		if key, ok := strings.CutPrefix(label, "muster.meta."); ok {
			i.Metadata[key] = value
		} else if strings.HasPrefix(label, "muster.") {
			return fmt.Errorf("unknown label %s; see 'muster help sync docker' for the supported labels", label)
		}
	}
	return nil
}
