// Package kubernetes finds the Kubernetes Pods to register in Muster. A Pod qualifies if it backs a
// Service with the muster.service label. The package finds the Pods in EndpointSlices, which inherit
// the labels of their Service. It reads Services only to report those whose slices do not.
package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

const (
	slicesPath = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=" + serviceLabel

	// watchSeconds is the time after which a watch is opened again, in case it hangs.
	watchSeconds = 120

	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
)

var errPermission = errors.New("the Kubernetes token must be able to list and watch endpointslices in all namespaces")

// InPod returns how a process in a Pod reaches the API server. Elsewhere it returns the zero value.
func InPod(getenv func(string) string) remote.Config {
	host := getenv("KUBERNETES_SERVICE_HOST")
	if host == "" {
		return remote.Config{}
	}
	return remote.Config{
		URL:       "https://" + net.JoinHostPort(host, getenv("KUBERNETES_SERVICE_PORT")),
		TokenFile: serviceAccountDir + "/token",
		CAFile:    serviceAccountDir + "/ca.crt",
	}
}

// Cluster is a [remote.Registry].
type Cluster struct {
	Client   *remote.Client
	Owner    string        // of the copies
	Services auth.Patterns // the values of the label muster.service that are copied
	Log      *slog.Logger

	// Registered returns the copies that are in Muster. With them, a sync that has restarted knows
	// which ports are in use.
	Registered func(context.Context) ([]*registry.Instance, error)

	// portsInUse has the ports of the copies, by folded service name. It is nil before the first
	// list. A service keeps its ports while it has no Pods.
	portsInUse map[string][]int

	selectorless selectorlessServices
}

// List implements [remote.Registry]. The request has no resourceVersion, so it gets the newest
// state, even from an API server whose cache is behind.
func (c *Cluster) List(ctx context.Context) ([]registrar.Entry, error) {
	var list struct{ Items []endpointSlice }
	_, err := c.Client.Get(ctx, slicesPath, &list)
	if errors.Is(err, remote.ErrToken) {
		return nil, fmt.Errorf("%w; %w", err, errPermission)
	}
	if err != nil {
		return nil, err
	}
	if list.Items == nil { // An empty list has an empty array.
		return nil, errors.New("source is not a Kubernetes API server: response is not an EndpointSlice list")
	}
	if c.portsInUse == nil {
		if err := c.readPortsInUse(ctx); err != nil {
			return nil, err
		}
	}
	entries := c.entries(list.Items)
	c.rememberPorts(list.Items)
	return append(entries, c.selectorlessRefusals(ctx, list.Items)...), nil
}

// Watch implements [remote.Registry]. The watch begins at the newest state and not at a
// resourceVersion, so it can't be too old.
func (c *Cluster) Watch(ctx context.Context, changed func()) error {
	ctx, cancel := context.WithTimeout(ctx, watchSeconds*time.Second+remote.RequestTimeout)
	defer cancel()
	response, err := c.Client.Open(ctx, fmt.Sprintf("%s&watch=true&timeoutSeconds=%d", slicesPath, watchSeconds))
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()

	events := json.NewDecoder(response.Body)
	for {
		changed()
		var event struct {
			Type   string
			Object struct{ Message string }
		}
		err := events.Decode(&event)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read watch event: %w", err)
		case event.Type == "ERROR":
			return fmt.Errorf("watch terminated by the API server: %s", event.Object.Message)
		}
	}
}
