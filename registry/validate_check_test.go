package registry_test

import (
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestValidateChecks(t *testing.T) {
	i := sample.Instance(func(i *registry.Instance) {
		i.Checks = []registry.Check{{Type: registry.CheckHTTP}, {Type: registry.CheckTCP}, {Type: registry.CheckHTTP}}
	})
	sample.WantInvalid(t, i.Validate(), "checks[2].name") // the same default name

	for name, valid := range map[string]bool{
		"Host": true, "authorization": false, "Cookie": false, "connection": false, "Transfer-Encoding": false,
		"TE":     false,
		"Accept": true, "X-Probe": true, "User-Agent": true,
	} {
		i := sample.Checked(func(c *registry.Check) { c.Headers = map[string]string{name: "x"} })
		field := "checks[0].headers"
		if valid {
			field = ""
		}
		sample.WantInvalid(t, i.Validate(), field)
	}

	twice := sample.Checked(func(c *registry.Check) { c.Headers = map[string]string{"X-Probe": "a", "x-probe": "b"} })
	sample.WantInvalid(t, twice.Validate(), "checks[0].headers")

	type C = registry.Check
	for field, edits := range map[string][]func(*C){
		"": {
			func(c *C) { c.Path = "/deep?x=1&y=%2F" },
			func(c *C) { c.Method = "HEAD" },
			func(c *C) { c.ExpectBody = "line\nline" },
			func(c *C) { c.TLS, c.TLSSkipVerify = true, true },
		},
		"type": {func(c *C) { c.Type = "script" }, func(c *C) { c.Type = "" }},
		"path": {
			func(c *C) { c.Path = "" },
			func(c *C) { c.Path = "health" },
			func(c *C) { c.Path = "http://169.254.169.254/" },
			func(c *C) { c.Path = "@169.254.169.254/" },
			func(c *C) { c.Path = "/a b" },
			func(c *C) { c.Path = "/a#b" },
			func(c *C) { c.Path = "/%zz" },
			func(c *C) { c.Path = "/ HTTP/1.1\r\nHost: x" },
		},
		"method":          {func(c *C) { c.Method = "DELETE" }, func(c *C) { c.Method = "" }},
		"expect_body":     {func(c *C) { c.ExpectBody = "\xff" }},
		"tls_skip_verify": {func(c *C) { c.TLSSkipVerify = true }},
		"headers": {
			func(c *C) { c.Headers = map[string]string{"a b": "v"} },
			func(c *C) { c.Headers = map[string]string{"a\r\nb": "v"} },
		},
		`headers["H"]`: {func(c *C) { c.Headers = map[string]string{"H": "v\r\nX: y"} }},
	} {
		for _, edit := range edits {
			i := sample.Checked()
			edit(&i.Checks[0])
			want := ""
			if field != "" {
				want = "checks[0]." + field
			}
			sample.WantInvalid(t, i.Validate(), want)
		}
	}
}
