package kubernetes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/auth"
)

// slice returns the ready Pod a of the service web, with the changes in a JSON object.
func slice(t *testing.T, changes string) (s endpointSlice) {
	t.Helper()
	const base = `{"metadata": {"namespace": "shop", "labels": {"muster.service": "web"}},
		"addressType": "IPv4", "ports": [{"port": 80}],
		"endpoints": [{"addresses": ["10.0.0.1"], "targetRef": {"kind": "Pod", "name": "a"}}]}`
	for _, text := range []string{base, "{" + changes + "}"} {
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestEntries(t *testing.T) {
	const (
		healthy   = "10.0.0.1 80 healthy"
		unhealthy = "10.0.0.1 80 unhealthy"

		// Refused entries, which keep the copy with their address and port.
		keeps80  = "10.0.0.1 80 healthy refused"
		keeps90  = "10.0.0.1 90 healthy refused"
		keepsAny = "10.0.0.1 0 healthy refused"

		notReady    = `"endpoints": [{"conditions": {"ready": false}}]`
		notServing  = `"endpoints": [{"conditions": {"ready": true, "serving": false}}]`
		terminating = `"endpoints": [{"conditions": {"terminating": true}}]`
		ipv6        = `"addressType": "IPv6", "endpoints": [{"addresses": ["fd00::1"]}]`
		twoPorts    = `"ports": [{"name": "admin", "port": 90}, {"name": "http", "port": 80}]`
	)
	label := func(key, value string) string { return fmt.Sprintf(`"metadata": {"labels": {%q: %q}}`, key, value) }
	choose := func(port string) string { return twoPorts + "," + label(portLabel, port) }
	type list = []string
	for name, test := range map[string]struct{ slices, want list }{
		"no conditions":   {list{""}, list{healthy}},
		"not ready":       {list{notReady}, list{unhealthy}},
		"not serving":     {list{notServing}, list{unhealthy}},
		"terminating":     {list{terminating}, nil},
		"no address":      {list{`"endpoints": [{"addresses": []}]`}, nil},
		"no Pods":         {list{`"endpoints": null, "ports": null`}, nil},
		"not chosen":      {list{label(serviceLabel, "other")}, nil},
		"capital letters": {list{label(serviceLabel, "Web")}, list{healthy}},
		"unknown label":   {list{label("muster.prot", "80")}, list{"unknown label muster.prot", healthy}},

		"no port":             {list{`"ports": null`}, list{"no ports found", keepsAny}},
		"port without number": {list{`"ports": [{"port": 0}]`}, list{"port"}},
		"TCP and UDP":         {list{`"ports": [{"port": 80}, {"port": 80}]`}, list{healthy}},
		"two ports":           {list{twoPorts}, list{"one of admin (90), http (80)", keeps90, keeps80}},
		"port by name":        {list{choose("http")}, list{healthy}},
		"port by number":      {list{choose("80")}, list{healthy}},
		"unknown port":        {list{choose("grpc")}, list{`muster.port label "grpc"`, keeps90, keeps80}},

		"two ports, not ready": {
			list{twoPorts + "," + notReady}, list{"multiple ports", "90 unhealthy", "80 unhealthy"},
		},
		"two ports, terminating": {list{twoPorts + "," + terminating}, list{"multiple ports"}},
		"two ports, two slices":  {list{twoPorts + "," + notReady, twoPorts}, list{"multiple ports", keeps90, keeps80}},
		"two ports, two Pods": {
			list{twoPorts, twoPorts + `, "endpoints": [{"addresses": ["10.0.0.2"], "targetRef": {"name": "web-2"}}]`},
			list{"multiple ports", keeps90, keeps80, "10.0.0.2 90 healthy refused", "10.0.0.2 80 healthy refused"},
		},

		"ready in one slice":  {list{notReady, "", notReady}, list{healthy}},
		"two namespaces":      {list{"", `"metadata": {"namespace": "other"}`}, list{healthy, healthy}},
		"only IPv6":           {list{ipv6}, list{"fd00::1 80 healthy"}},
		"IPv6 and IPv4":       {list{ipv6, ""}, list{healthy}},
		"IPv6 is still ready": {list{ipv6, notReady}, list{unhealthy}},
		"IPv6 has not ended":  {list{ipv6, terminating}, nil},
		"replaced Pod":        {list{terminating, ""}, list{healthy}},
	} {
		t.Run(name, func(t *testing.T) {
			var items []endpointSlice
			for _, changes := range test.slices {
				items = append(items, slice(t, changes))
			}
			cluster := Cluster{Owner: "kubernetes:prod", Services: auth.Patterns{"w*"}}
			var got []string
			for _, e := range cluster.entries(items) {
				text := fmt.Sprintf("%s %d %s", e.Instance.Address, e.Instance.Port, e.Health.Status)
				if e.Err != nil {
					text += " refused: " + e.Err.Error()
				}
				got = append(got, text)
			}
			if !slices.EqualFunc(got, test.want, strings.Contains) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestCopyHasZoneMetadataAndLease(t *testing.T) {
	s := slice(t, `"metadata": {"labels": {"app": "x", "muster.meta.version": "2", "muster.meta.muster.owner": "me"}},
		"endpoints": [{"zone": "b"}]`)
	i := s.entries("kubernetes:prod")[0].Instance
	got := fmt.Sprintf("%s %v %v", i.Zone, i.Metadata, time.Duration(i.Lease.TTL))
	if want := "b map[muster.owner:kubernetes:prod version:2] 15m0s"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPodBehindTwoServicesHasItsVersion(t *testing.T) {
	list := []endpointSlice{slice(t, ""), slice(t, `"metadata": {"labels": {"muster.meta.version": "2"}}`)}
	cluster := Cluster{Owner: "kubernetes:prod", Services: auth.Patterns{"*"}}
	if got := cluster.entries(list); len(got) != 1 || got[0].Instance.Metadata["version"] != "2" {
		t.Errorf("got %+v, want one entry with the version 2", got)
	}
}
