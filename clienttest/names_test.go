package clienttest_test

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

func TestSDKAndEmbeddedRegistryMatchNamesInAnyCase(t *testing.T) {
	server := clienttest.NewServer()
	defer server.Close()
	sdk, embedded := server.Client(), registry.New()
	instance := registry.Instance{Service: "OrderApi", ID: "1", Address: "127.0.0.1", Port: 80}
	_, embeddedErr := embedded.Register(instance)
	if _, err := sdk.Register(t.Context(), instance); err != nil || embeddedErr != nil {
		t.Fatal(err, embeddedErr)
	}
	fromSDK, _ := sdk.Discover(t.Context(), "ORDERAPI")
	fromEmbedded, _ := embedded.Discover("ORDERAPI")
	for name, found := range map[string][]registry.Instance{"SDK": fromSDK, "embedded": fromEmbedded} {
		if len(found) != 1 || found[0].Service != "orderapi" || found[0].DisplayService() != "OrderApi" {
			t.Fatalf("%s: got %+v, want the instance", name, found)
		}
	}
	for name, source := range map[string]lb.Source{"SDK": sdk, "embedded": lb.Local(embedded)} {
		for snapshot, err := range source.Watch(t.Context(), "orderAPI") {
			if len(snapshot.Instances) != 1 || snapshot.Service != "orderapi" {
				t.Fatalf("%s: the watch has %+v, %v, want the instance", name, snapshot, err)
			}
			break
		}
	}
	if _, cached := sdk.Age("Orderapi"); !cached {
		t.Error("the SDK does not find the service in its cache")
	}
	err := errors.Join(
		embedded.SetMaintenance("ORDERAPI", "1", registry.Maintenance{Enabled: true}),
		embedded.ReportHealth("ORDERAPI", "1", "", registry.Report{Status: registry.Healthy}),
		embedded.Deregister("ORDERAPI", "1"),
	)
	if err != nil {
		t.Error(err)
	}
}
