package registry_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestValidateAddress(t *testing.T) {
	label63 := strings.Repeat("a", 63)
	for valid, addresses := range map[bool][]string{
		true: {
			"10.0.0.7", "127.0.0.1", "169.254.1.1", "::1", "2001:db8::1", "2001:DB8:0:0:0:0:0:1", "::ffff:10.0.0.7",
			"localhost", "host.", "payments-1.eu.internal", "3com.com", "xn--bcher-kva.example", "1.2.3.a4",
			label63 + ".example", strings.Repeat("a.", 126) + "b",
		},
		false: {
			"", " ", "10.0.0.7 ", "0.0.0.0", "::", "::ffff:0.0.0.0", "0:0:0:0:0:0:0:0", "224.0.0.1",
			"239.255.255.250", "ff02::1", "::ffff:224.0.0.1", "fe80::1%eth0", "[::1]", "10.0.0.7:8080", "[::1]:8080",
			"10.0.0.256", "10.0.0", "2130706433", "010.0.0.7", "host..", ".", ".host", "a..b", "-a.example",
			"a-.example",
			"under_score", "bücher.example", "right\u202eleft", "nul\x00", "a/../b", "user@host", "http://host",
			label63 + "a.example", strings.Repeat("a.", 126) + "bc", strings.Repeat("a", 1_000_000),
			"169.254.169.254\r\nHost: metadata",
		},
	} {
		for _, address := range addresses {
			t.Run(fmt.Sprintf("%.60q", address), func(t *testing.T) {
				field := "address"
				if valid {
					field = ""
				}
				i := sample.Instance(func(i *registry.Instance) { i.Address = address })
				sample.WantInvalid(t, i.Validate(), field)
			})
		}
	}
}

// TestLimits tests each limit and the first value beyond it.
func TestLimits(t *testing.T) {
	type (
		I = registry.Instance
		C = registry.Check
		D = registry.Duration
	)
	const second, day = int(time.Second), int(24 * time.Hour)
	long := func(n int) string { return strings.Repeat("x", n) }
	list := func(n int) (list []string) {
		for i := range n {
			list = append(list, fmt.Sprint("t", i))
		}
		return list
	}
	pairs := func(n int) map[string]string {
		m := map[string]string{}
		for _, key := range list(n) {
			m[key] = ""
		}
		return m
	}
	checks := func(n int) (checks []C) {
		for _, name := range list(n) {
			checks = append(checks, sample.Checked(func(c *C) { c.Name = name }).Checks[0])
		}
		return checks
	}
	for _, c := range []struct {
		field          string
		set            func(i *I, c *C, n int) // c is a check of i
		valid, invalid []int
	}{
		{"service", func(i *I, _ *C, n int) { i.Service = long(n) }, []int{1, 128}, []int{0, 129}},
		{"id", func(i *I, _ *C, n int) { i.ID = long(n) }, []int{1, 128}, []int{0, 129}},
		{"port", func(i *I, _ *C, n int) { i.Port = n }, []int{1, 65_535}, []int{-1, 0, 65_536}},
		{"zone", func(i *I, _ *C, n int) { i.Zone = long(n) }, []int{0, 128}, []int{129}},
		{"weight", func(i *I, _ *C, n int) { i.Weight = n }, []int{1, 65_535}, []int{-1, 0, 65_536}},
		{"tags", func(i *I, _ *C, n int) { i.Tags = list(n) }, []int{0, 512}, []int{513}},
		{"tags", func(i *I, _ *C, n int) {
			i.Tags = list(n)
			for at, tag := range i.Tags {
				i.Tags[at] = tag + long(4_096-len(tag))
			}
		}, []int{16}, []int{17}},
		{"tags[0]", func(i *I, _ *C, n int) { i.Tags = []string{long(n)} }, []int{1, 4_096}, []int{0, 4_097}},
		{"metadata", func(i *I, _ *C, n int) { i.Metadata = pairs(n) }, []int{0, 64}, []int{65}},
		{"metadata", func(i *I, _ *C, n int) { i.Metadata = map[string]string{long(n): ""} }, []int{1, 128}, nil},
		{`metadata["k"]`, func(i *I, _ *C, n int) { i.Metadata = map[string]string{"k": long(n)} },
			[]int{0, 1_024}, []int{1_025}},
		{"lease.ttl", func(i *I, _ *C, n int) { i.Lease = &registry.Lease{TTL: D(n)} },
			[]int{second, day}, []int{-second, 0, second - 1, day + 1}},
		{"lease.deregister_after",
			func(i *I, _ *C, n int) { i.Lease = &registry.Lease{TTL: D(second), DeregisterAfter: D(n)} },
			[]int{0, second, 365 * day}, []int{-1, second - 1, 365*day + 1, 1<<63 - 1}},

		{"checks", func(i *I, _ *C, n int) { i.Checks = checks(n) }, []int{0, 16}, []int{17}},
		{"checks[0].name", func(_ *I, c *C, n int) { c.Name = long(n) }, []int{1, 128}, []int{0, 129}},
		{"checks[0].port", func(_ *I, c *C, n int) { c.Port = n }, []int{0, 65_535}, []int{-1, 65_536}},
		{"checks[0].interval", func(_ *I, c *C, n int) { c.Interval, c.Timeout = D(n), 1 },
			[]int{second, day}, []int{second - 1, day + 1}},
		{"checks[0].timeout", func(_ *I, c *C, n int) { c.Interval, c.Timeout = D(10*second), D(n) },
			[]int{1, 10 * second}, []int{-1, 0, 10*second + 1}},
		{"checks[0].timeout", func(_ *I, c *C, n int) { c.Interval, c.Timeout = D(day), D(n) },
			[]int{30 * second}, []int{30*second + 1}},
		{"checks[0].rise", func(_ *I, c *C, n int) { c.Rise = n }, []int{1, 1_000}, []int{-1, 0, 1_001}},
		{"checks[0].fall", func(_ *I, c *C, n int) { c.Fall = n }, []int{1, 1_000}, []int{-1, 0, 1_001}},
		{"checks[0].path", func(_ *I, c *C, n int) { c.Path = "/" + long(n-1) }, []int{1, 1_024}, []int{1_025}},
		{"checks[0].headers", func(_ *I, c *C, n int) { c.Headers = pairs(n) }, []int{0, 32}, []int{33}},
		{"checks[0].headers", func(_ *I, c *C, n int) { c.Headers = map[string]string{long(n): ""} },
			[]int{1, 128}, []int{0, 129}},
		{`checks[0].headers["H"]`, func(_ *I, c *C, n int) { c.Headers = map[string]string{"H": long(n)} },
			[]int{0, 1_024}, []int{1_025}},
		{"checks[0].expect_status", func(_ *I, c *C, n int) { c.ExpectStatus = n }, []int{0, 100, 599}, []int{99, 600}},
		{"checks[0].expect_body", func(_ *I, c *C, n int) { c.ExpectBody = long(n) }, []int{0, 1_024}, []int{1_025}},
	} {
		for field, values := range map[string][]int{"": c.valid, c.field: c.invalid} {
			for _, n := range values {
				i := sample.Checked() // Normalized before, so that no default replaces a 0.
				c.set(&i, &i.Checks[0], n)
				t.Run(fmt.Sprint(c.field, " ", n), func(t *testing.T) { sample.WantInvalid(t, i.Validate(), field) })
			}
		}
	}
	for _, key := range []string{"", long(129)} {
		i := sample.Instance(func(i *I) { i.Metadata = map[string]string{key: "v"} })
		sample.WantInvalid(t, i.Validate(), fmt.Sprintf("metadata[%q]", key))
	}
	// The limit is in bytes, not in characters.
	i := sample.Instance(func(i *I) { i.Tags = []string{strings.Repeat("ü", 2_049)} })
	sample.WantInvalid(t, i.Validate(), "tags[0]")
}
