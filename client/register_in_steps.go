package client

import (
	"context"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

// registerAndReportInSteps has the effect of [apiclient.RegisterWithReport] in a cluster with nodes
// of Muster 0.1, which refuse that request. Until the report is stored, a check without a result
// keeps the instance out of discovery.
func (o *owner) registerAndReportInSteps(ctx context.Context) (apiclient.Response[registry.Instance], error) {
	guarded := *o.wanted.document
	guarded.Checks = []registry.Check{{Name: "starting", Type: registry.CheckTTL, TTL: registry.Duration(time.Hour)}}
	if response, err := o.sendRegistration(ctx, apiclient.Register(guarded)); err != nil {
		return response, err
	}
	o.confirmed = instanceState{}
	o.claim.mayExist = true
	if response, err := apiclient.Do(ctx, o.group.calls, o.wantedReportCall()); err != nil {
		return response, err
	}
	return o.sendRegistration(ctx, apiclient.Reregister(apiclient.Register(*o.wanted.document)))
}
