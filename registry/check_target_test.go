package registry

import (
	"testing"
	"time"
)

// statusAfterEdit returns the status of the last check after an edited instance is registered again.
// Before that, the instance has one check with the given status.
func statusAfterEdit(t *testing.T, c Check, status Status, edit func(*Instance, *Check)) Status {
	t.Helper()
	i := Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80, Checks: []Check{c}}
	old, err := Revision{Index: 1}.Register(nil, i.Normalize())
	if err != nil {
		t.Fatal(err)
	}
	old.Checks[0].Status = status

	edit(&i, &i.Checks[0])
	next, err := Revision{Index: 2}.Register(old, i.Normalize())
	if err != nil {
		t.Fatal(err)
	}
	return next.Checks[len(next.Checks)-1].Status
}

func TestCheckOfTheSameTargetKeepsItsStatus(t *testing.T) {
	for name, edit := range map[string]func(*Instance, *Check){
		"interval":         func(_ *Instance, c *Check) { c.Interval = Duration(time.Minute) },
		"timeout":          func(_ *Instance, c *Check) { c.Timeout = Duration(time.Second) },
		"rise":             func(_ *Instance, c *Check) { c.Rise = 5 },
		"fall":             func(_ *Instance, c *Check) { c.Fall = 5 },
		"deregister_after": func(_ *Instance, c *Check) { c.DeregisterAfter = Duration(time.Hour) },
		"name":             func(_ *Instance, c *Check) { c.Name = "ready" },
		"explicit port":    func(i *Instance, c *Check) { c.Port = i.Port },
		"expected status":  func(_ *Instance, c *Check) { c.ExpectStatus = 200 },
		"header":           func(_ *Instance, c *Check) { c.Headers = map[string]string{"Accept": "*/*"} },
	} {
		for _, c := range []Check{{Type: CheckHTTP}, {Type: CheckHTTP, Consul: &ConsulCheck{}}} {
			for _, want := range []Status{Healthy, Warning, Unhealthy} {
				if got := statusAfterEdit(t, c, want, edit); got != want {
					t.Errorf("%s, Consul %t: got %s, want %s", name, c.Consul != nil, got, want)
				}
			}
		}
	}
}

func TestCheckOfAnotherTargetStartsOver(t *testing.T) {
	for name, edit := range map[string]func(*Instance, *Check){
		"address":       func(i *Instance, _ *Check) { i.Address = "127.0.0.2" },
		"instance port": func(i *Instance, _ *Check) { i.Port = 81 },
		"port":          func(_ *Instance, c *Check) { c.Port = 81 },
		"type":          func(_ *Instance, c *Check) { c.Type = CheckTCP },
		"path":          func(_ *Instance, c *Check) { c.Path = "/ready" },
		"method":        func(_ *Instance, c *Check) { c.Method = "HEAD" },
		"tls":           func(_ *Instance, c *Check) { c.TLS = true },
		"host":          func(_ *Instance, c *Check) { c.Headers = map[string]string{"host": "shop"} },
		"second check":  func(i *Instance, _ *Check) { i.Checks = append(i.Checks, Check{Type: CheckHTTP}) },
	} {
		if got := statusAfterEdit(t, Check{Name: "c", Type: CheckHTTP}, Healthy, edit); got != Unknown {
			t.Errorf("%s: got %s, want unknown", name, got)
		}
	}
}

func TestConsulCheckOfAnotherTargetKeepsItsStatusWithItsName(t *testing.T) {
	c := Check{Name: "c", Type: CheckHTTP, Consul: &ConsulCheck{}}
	for name, want := range map[string]Status{"c": Healthy, "other": Unknown} {
		got := statusAfterEdit(t, c, Healthy, func(_ *Instance, c *Check) {
			c.Name = name
			c.Path = "/ready"
		})
		if got != want {
			t.Errorf("with the name %s: got %s, want %s", name, got, want)
		}
	}
}

func TestTargetOfATTLCheckIsItsName(t *testing.T) {
	c := Check{Type: CheckTTL, TTL: Duration(time.Minute)}
	if got := statusAfterEdit(t, c, Healthy, func(_ *Instance, c *Check) { c.TTL *= 2 }); got != Healthy {
		t.Errorf("another TTL: got %s, want healthy", got)
	}
	if got := statusAfterEdit(t, c, Healthy, func(_ *Instance, c *Check) { c.Name = "disk" }); got != Unknown {
		t.Errorf("another name: got %s, want unknown", got)
	}
}
