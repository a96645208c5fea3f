package kubernetes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/registrar"
)

const servicesPath = "/api/v1/services?labelSelector=" + serviceLabel

var errNoSelector = errors.New("the Service has no selector, so no EndpointSlice inherits its labels; " +
	"put the muster.* labels on its EndpointSlices, or on its Endpoints if it has those")

// selectorlessServices is what is known about the labeled Services without a selector.
type selectorlessServices struct {
	metadata  []objectMetadata
	readAt    time.Time
	isFailing bool
}

// selectorlessRefusals returns an entry for each labeled Service that has no selector and no slice
// in the list.
func (c *Cluster) selectorlessRefusals(ctx context.Context, list []endpointSlice) (entries []registrar.Entry) {
	if time.Since(c.selectorless.readAt) >= registrar.ListInterval/2 {
		c.readSelectorless(ctx)
	}
	for _, metadata := range c.selectorless.metadata {
		missing := endpointSlice{Metadata: metadata}
		belongs := func(s endpointSlice) bool { return s.serviceName() == missing.serviceName() }
		if c.Services.Match(missing.service()) && !slices.ContainsFunc(list, belongs) {
			entries = append(entries, missing.refusal(errNoSelector))
		}
	}
	return entries
}

// readSelectorless only logs an error, because no copy depends on the result.
func (c *Cluster) readSelectorless(ctx context.Context) {
	var list struct {
		Items []struct {
			Metadata objectMetadata
			Spec     struct {
				Type     string
				Selector map[string]string
			}
		}
	}
	_, err := c.Client.Get(ctx, servicesPath, &list)
	isNewFailure := err != nil && !c.selectorless.isFailing
	if isNewFailure && ctx.Err() == nil {
		c.Log.Warn("failed to list Services, so those without a selector are not reported", "error", err,
			"hint", "allow the Kubernetes token to list services in all namespaces")
	}
	c.selectorless.readAt = time.Now()
	c.selectorless.isFailing = err != nil
	if err != nil {
		return
	}

	c.selectorless.metadata = nil
	for _, service := range list.Items {
		// Kubernetes ignores the selector of an ExternalName Service.
		if len(service.Spec.Selector) == 0 || service.Spec.Type == "ExternalName" {
			c.selectorless.metadata = append(c.selectorless.metadata, service.Metadata)
		}
	}
}
