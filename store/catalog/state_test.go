package catalog_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

func TestService(t *testing.T) {
	s := payments(t)
	if s.Name() != "payments" || s.Len() != 7 || s.Healthy() != 3 || s.Index() != 12 {
		t.Errorf("got %q, %d instances, %d healthy, index %d; want payments, 7, 3 and 12",
			s.Name(), s.Len(), s.Healthy(), s.Index())
	}
	if s.Get("h2").ID != "h2" || s.Get("h") != nil || s.Get("h22") != nil || s.Get("") != nil {
		t.Error("Get returns the wrong instance")
	}
	for i := range s.Instances() {
		if i.ID == "h2" {
			break // The sequence must stop.
		}
	}
}

// payments returns a service with instances that differ in all fields of a query.
func payments(t *testing.T) *catalog.Service {
	t.Helper()
	of := func(id, zone string, tags []string, metadata map[string]string) operation.Operation {
		return sample.Register(sample.Instance(func(i *registry.Instance) {
			i.ID, i.Zone, i.Tags, i.Metadata = id, zone, tags, metadata
		}))
	}
	down := func(id string, status registry.Status) operation.ReportHealth {
		return operation.ReportHealth{Service: "payments", ID: id, Report: registry.Report{Status: status}}
	}
	return stateAfter(t,
		of("h1", "eu", []string{"v1"}, map[string]string{"version": "1.0"}),
		of("h2", "eu", []string{"v2", "canary"}, map[string]string{"version": "2.0", "empty": ""}),
		of("h3", "us", []string{"v2"}, nil),
		of("m1", "eu", []string{"v2"}, nil),
		of("m2", "us", nil, nil),
		of("u1", "eu", []string{"v2"}, nil),
		of("x1", "us", nil, nil),
		operation.SetMaintenance{Service: "payments", ID: "m1", Maintenance: registry.Maintenance{Enabled: true}},
		operation.SetMaintenance{Service: "payments", ID: "m2", Maintenance: registry.Maintenance{Enabled: true}},
		down("m2", registry.Unhealthy),
		down("u1", registry.Unhealthy),
		down("x1", registry.Unknown),
	).Service("payments")
}

func TestQuery(t *testing.T) {
	type Q = registry.Query
	service := payments(t)
	filter := func(expression string) *registry.Filter {
		f, err := registry.CompileFilter(expression)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	for name, c := range map[string]struct {
		query Q
		want  string
	}{
		"plain discovery":       {Q{}, "h1 h2 h3"},
		"healthy":               {Q{Status: registry.Healthy}, "h1 h2 h3"},
		"unhealthy":             {Q{Status: registry.Unhealthy}, "u1"},
		"unknown":               {Q{Status: registry.Unknown}, "x1"},
		"any":                   {Q{Status: registry.StatusAny}, "h1 h2 h3 m1 m2 u1 x1"},
		"a tag":                 {Q{Tags: []string{"v2"}}, "h2 h3"},
		"two tags":              {Q{Tags: []string{"v2", "canary"}}, "h2"},
		"an unknown tag":        {Q{Tags: []string{"v2", "v3"}}, ""},
		"a zone":                {Q{Zone: "eu"}, "h1 h2"},
		"a zone, any status":    {Q{Zone: "eu", Status: registry.StatusAny}, "h1 h2 m1 u1"},
		"metadata":              {Q{Metadata: map[string]string{"version": "2.0"}}, "h2"},
		"an empty value":        {Q{Metadata: map[string]string{"empty": ""}}, "h2"},
		"two pairs of metadata": {Q{Metadata: map[string]string{"version": "1.0", "empty": ""}}, ""},
		"a filter":              {Q{Filter: filter(`zone == "us"`)}, "h3"},
		"a filter, any status":  {Q{Filter: filter(`zone == us`), Status: registry.StatusAny}, "h3 m2 x1"},
		"everything": {Q{Status: registry.Healthy, Tags: []string{"v2"}, Zone: "eu",
			Metadata: map[string]string{"version": "2.0"}, Filter: filter(`port == 8080`)}, "h2"},
	} {
		sample.WantInvalid(t, c.query.Validate(), "")
		selected, _ := service.Select(t.Context(), c.query)
		if got := ids(selected); got != c.want || selected == nil {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		for i := range service.Instances() {
			if c.query.Match(i) != slices.Contains(strings.Fields(ids(selected)), i.ID) {
				t.Errorf("%s: Match and Select differ for %s", name, i.ID)
			}
		}
		if c.query.IsZero() != (name == "plain discovery") {
			t.Errorf("%s: IsZero = %t; want the opposite", name, c.query.IsZero())
		}
	}
	sample.WantInvalid(t, Q{Status: "warning"}.Validate(), "status")
	sample.WantInvalid(t, Q{Status: "passing"}.Validate(), "status")
}
