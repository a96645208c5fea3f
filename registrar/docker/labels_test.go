package docker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestInstanceOf(t *testing.T) {
	const anywhere = `"80/tcp": [{"HostIp": "::", "HostPort": "2"}, {"HostIp": "0.0.0.0", "HostPort": "3"}]`
	for _, test := range []struct{ labels, ports, mode, want string }{
		{ports: anywhere, want: `"address":"127.0.0.7","port":3,`},
		{ports: `"80/tcp": [{"HostIp": "", "HostPort": "3"}]`, want: `"address":"127.0.0.7","port":3,`},
		{ports: `"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "2"}]`, want: `"address":"127.0.0.1","port":2,`},
		{
			ports: `"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "2"}, {"HostIp": "192.0.2.1", "HostPort": "3"}]`,
			want:  `"192.0.2.1","port":3,`,
		},
		{ports: `"80/tcp": [{"HostIp": "::", "HostPort": "2"}]`, want: "not published"},
		{ports: `"80/tcp": null`, want: "not published"},
		{ports: anywhere + `, "443/tcp": null`, want: `"port":3,`},
		{ports: anywhere + `, "443/tcp": null`, labels: "network=back", want: "no ports or more than one"},
		{ports: anywhere + `, "443/tcp": [{"HostPort": "4"}]`, want: "no ports or more than one"},
		{ports: anywhere + `, "443-444/tcp": null`, labels: "port=80", want: `"port":3,`},
		{ports: anywhere, labels: "port=80/udp", want: "not published"},
		{ports: anywhere, labels: "port=http", want: "muster.port"},
		{want: "no ports or more than one"},
		{mode: "host", labels: "port=80", want: `"address":"127.0.0.7","port":80,`},
		{ports: anywhere, labels: "network=back", want: `"address":"127.0.1.2","port":80,`},
		{ports: anywhere, labels: "network=front", want: "its networks are [back]"},
		{
			ports: anywhere, labels: "zone=z weight=5 tags=a,b, meta.a.b=c",
			want: `"zone":"z","weight":5,"tags":["a","b"],"metadata":{"a.b":"c"`,
		},
		{ports: anywhere, labels: "weight=0", want: "muster.weight"},
		{ports: anywhere, labels: "check-http=/up", want: `"path":"/up"`},
		{ports: anywhere, labels: "owner=x meta.muster.owner=x", want: `"muster.owner":"docker:h@127.0.0.7"`},
		{ports: anywhere, labels: "service=", want: "service: "},
		{ports: anywhere, labels: "service=_hosts", want: "reserved"},
	} {
		var c details
		if err := json.Unmarshal(fmt.Appendf(nil,
			`{"Config": {"Labels": {"muster.service": "web"}}, "HostConfig": {"NetworkMode": %q},
			"NetworkSettings": {"Ports": {%s}, "Networks": {"back": {"Gateway": "<nil>", "IPAddress": "127.0.1.2"}}}}`,
			test.mode, test.ports), &c); err != nil {
			t.Fatal(err)
		}
		for label := range strings.FieldsSeq(test.labels) {
			key, value, _ := strings.Cut(label, "=")
			c.Config.Labels["muster."+key] = value
		}
		i, _, err := (&Engine{Name: "h", Address: "127.0.0.7", NodesOnLoopback: true}).instanceOf("c", c)
		got, _ := json.Marshal(i)
		if err != nil {
			got = []byte(err.Error())
		}
		if !bytes.Contains(got, []byte(test.want)) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}

func TestPortOnLoopbackNeedsNodesOnLoopback(t *testing.T) {
	for _, ip := range []string{"127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"} {
		var c details
		c.NetworkSettings.Ports = map[string][]binding{"80/tcp": {{HostIP: ip, HostPort: "2"}}}
		e := Engine{Address: "192.0.2.7"}
		if _, _, err := e.endpointOf(c); err == nil || !strings.Contains(err.Error(), "loopback") {
			t.Errorf("%s: got %v, want a refusal", ip, err)
		}
		e.NodesOnLoopback = true
		if address, _, err := e.endpointOf(c); address != ip {
			t.Errorf("%s with nodes on loopback: got %q and %v", ip, address, err)
		}
	}
}

func TestRefusedContainerKeepsItsInstanceOnlyIfItHasAnAddress(t *testing.T) {
	for label, wantWithdrawn := range map[string]bool{weightLabel: false, networkLabel: true, portLabel: true} {
		c := new(container)
		c.details.State.Running = true
		c.details.Config.Labels = map[string]string{serviceLabel: "web", label: "0"}
		c.details.NetworkSettings.Ports = map[string][]binding{"80/tcp": {{HostPort: "2"}}}
		engine := Engine{Name: "h", Address: "192.0.2.7", containers: map[string]*container{"c": c}}
		if e := engine.entries()[0]; e.Err == nil || e.Withdrawn != wantWithdrawn {
			t.Errorf("%s: got %+v, want a refusal with Withdrawn %t", label, e, wantWithdrawn)
		}
	}
}

func TestWrongOptionalLabelIsReportedAndLeftOut(t *testing.T) {
	for label, value := range map[string]string{
		"muster.tag": "a", weightLabel: "many", "muster.check-http": "up", "muster.meta.": "a", "muster.tags": "a\x00",
	} {
		c := new(container)
		c.details.State.Running = true
		c.details.Config.Labels = map[string]string{serviceLabel: "web", "muster.zone": "z", label: value}
		c.details.NetworkSettings.Ports = map[string][]binding{"80/tcp": {{HostPort: "2"}}}
		engine := Engine{Name: "h", Address: "192.0.2.7", containers: map[string]*container{"c": c}}
		entries := engine.entries()
		if len(entries) != 2 {
			t.Fatalf("%s: got %+v, want a report and an instance", label, entries)
		}
		report, e := entries[0], entries[1]
		if !strings.Contains(fmt.Sprint(report.Err), label) || report.Key() == e.Key() {
			t.Errorf("%s: got %+v, want a refusal of its own that names the label", label, report)
		}
		if e.Err != nil || e.Instance.Zone != "z" {
			t.Errorf("%s: got %+v, want an instance with the other labels", label, e)
		}
	}
}
