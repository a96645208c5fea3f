package registry_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func compile(t testing.TB, expression string) *registry.Filter {
	t.Helper()
	f, err := registry.CompileFilter(expression)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// fullInstance returns an instance of a state with a value in every field.
func fullInstance(t testing.TB) *registry.Instance {
	t.Helper()
	return stored(t, 7, sample.Instance(func(i *registry.Instance) {
		i.Zone, i.Tags = "eu-1a", []string{"v2", "canary"}
		i.Metadata = map[string]string{"version": "2.3.1", "a.b": "dotted", "empty": ""}
		i.Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
		i.Lease.DeregisterAfter = registry.Duration(10 * time.Minute)
		i.Checks = []registry.Check{{Type: registry.CheckHTTP}, {Type: registry.CheckTCP}}
		i.Checks[0].Headers = map[string]string{"Host": "x"}
	}))
}

func TestFilter(t *testing.T) {
	full, bare := fullInstance(t), stored(t, 1, sample.Named("bare", "1"))
	for expression, want := range map[string]struct{ full, bare bool }{
		`service == payments`:           {true, false},
		`service != "payments"`:         {false, true},
		`id == "1"`:                     {false, true},
		`port == 8080`:                  {true, true},
		`port != 8080 or weight == 100`: {true, true},
		`not port == 8080`:              {false, false},
		`status == healthy`:             {false, true},
		`status == "unknown"`:           {true, false},
		`address matches "^10\\."`:      {true, true},
		`zone is empty`:                 {false, true},
		`zone == "eu-1a" and create_index == 7 and modify_index == 7 and incarnation == 7`: {true, false},

		`"v2" in tags`:                     {true, false},
		`v2 not in tags`:                   {false, true},
		`tags contains "canary"`:           {true, false},
		`tags is empty`:                    {false, true},
		`tags.0 == "v2"`:                   {true, false},
		`tags.0 != "v2"`:                   {false, false},
		`any tags as t { t == "canary" }`:  {true, false},
		`all tags as t { t matches "^v" }`: {false, true},

		`metadata.version == "2.3.1"`:            {true, false},
		`metadata.version != "2.3.1"`:            {false, true},
		`not metadata.version == "2.3.1"`:        {false, true},
		`metadata["a.b"] == dotted`:              {true, false},
		`metadata.empty == ""`:                   {true, false},
		`metadata.empty is empty`:                {true, true},
		`version in metadata`:                    {true, false},
		`metadata.version matches "^2\\."`:       {true, false},
		`"3" in metadata.version`:                {true, false},
		`any metadata as k, v { v == "dotted" }`: {true, false},
		`any metadata as k { k == "version" }`:   {true, false},

		`maintenance.enabled == false`: {true, true},
		`maintenance.enabled == true`:  {false, false},
		`reported.status is empty`:     {true, true},

		`lease is nil`:                            {false, true},
		`lease is not nil`:                        {true, false},
		`lease.ttl == "15s"`:                      {true, false},
		`lease.ttl != "15s"`:                      {false, true},
		`lease.deregister_after == "10m"`:         {true, false},
		`lease.ttl == "15s" or service == "bare"`: {true, true},
		`lease.ttl matches "s$" and port == 8080`: {true, false},

		`checks is not empty`:                                     {true, false},
		`checks.1.type == tcp`:                                    {true, false},
		`checks.0.headers.Host == "x"`:                            {true, false},
		`any checks as c { c.interval == "10s" and c.rise == 1 }`: {true, false},
		`all checks as c { c.status == "unknown" }`:               {true, true},
		`any checks as n, c { n == 1 and c.type == "tcp" }`:       {true, false},
		`any checks as c { any c.headers as k, v { v == "x" } }`:  {true, false},
	} {
		f := compile(t, expression)
		if got := f.Match(full); got != want.full || f.String() != expression {
			t.Errorf("%s: got %t for the full instance; want the opposite", f, got)
		}
		if got := f.Match(bare); got != want.bare {
			t.Errorf("%s: got %t for the bare instance; want the opposite", f, got)
		}
	}
}

func TestCompileFilterErrors(t *testing.T) {
	for expression, message := range map[string]string{
		``:                                "no match found",
		`zone`:                            "no match found",
		`zone = "a"`:                      "no match found",
		`zone == "a`:                      "Unterminated",
		`(zone == a`:                      "Unmatched parentheses",
		`prot == 80`:                      `unknown field "prot"; valid fields are address, checks`,
		`zone == a or prot == 80`:         `unknown field "prot"`, // even if it would not be evaluated
		`not prot == 80`:                  `unknown field "prot"`,
		`Service == a`:                    `unknown field "Service"`, // the name in Go
		`lease.TTL == "15s"`:              `unknown field "lease.TTL"; valid fields are deregister_after, ttl`,
		`checks.0.nmae == a`:              `unknown field "checks.0.nmae"`,
		`any checks as c { c.nmae == a }`: `unknown field "c.nmae"`,
		`any prot as p { p == a }`:        `unknown field "prot"`,
		`any zone as z { z == a }`:        "zone is not a list or a map",
		`any tags as t, t { t == a }`:     `as both the index and the value`,
		`any tags as t { t.x == a }`:      `t is a string and has no field "x"`,
		`metadata.a.b == c`:               `metadata.a is a string and has no field "b"`,
		`tags.first == a`:                 `"first" is not a valid index for list tags`,
		`tags.-1 == a`:                    "no match found",
		`port == http`:                    `port is a number and cannot be compared with "http"`,
		`create_index == "-1"`:            `create_index is a number and cannot be compared with "-1"`,
		`maintenance.enabled == yes`:      `maintenance.enabled is a boolean and cannot be compared with "yes"`,
		`address == "2001:DB8:0::7"`:      `stored as "2001:db8::7"`,
		`address != Host.example`:         `stored as "host.example"`,
		`tags == a`:                       `"equal" cannot be applied to tags, which is a list`,
		`metadata != a`:                   `"not equal" cannot be applied to metadata, which is a map`,
		`lease == a`:                      `"equal" cannot be applied to lease, which is an object`,
		`lease is empty`:                  `"is empty" cannot be applied to lease, which is an object`,
		`maintenance is nil`:              `"is nil" cannot be applied to maintenance, which is an object`,
		`service is nil`:                  `"is nil" cannot be applied to service, which is a string`,
		`port matches "8"`:                `"matches" cannot be applied to port, which is a number`,
		`tags matches "v"`:                `"matches" cannot be applied to tags, which is a list`,
		`"a" in port`:                     `"in" cannot be applied to port, which is a number`,
		`"a" in checks`:                   `"in" cannot be applied to checks, which is a list`,
		`zone matches "("`:                "missing closing )",
		"zone == \x00":                    "no match found",
		"zone == \xff":                    "invalid encoding",
		`zone == "` + strings.Repeat("a", 4_096) + `"`:                        "at most 4096",
		strings.Repeat("(", 100) + "zone == a" + strings.Repeat(")", 100):     "max number of expressions",
		strings.Repeat("not (", 500) + "zone == a" + strings.Repeat(")", 500): "max number of expressions",
	} {
		t.Run(fmt.Sprintf("%.60q", expression), func(t *testing.T) {
			_, err := registry.CompileFilter(expression)
			sample.WantInvalid(t, err, "filter")
			if err != nil && !strings.Contains(err.Error(), message) {
				t.Errorf("got %v, want an error with %s", err, message)
			}
		})
	}
}

func TestFilterIsSafeForConcurrentUse(t *testing.T) {
	f, i := compile(t, `zone matches "^eu" or address matches "^10"`), fullInstance(t)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if !f.Match(i) {
				t.Error("no match")
			}
		})
	}
	wg.Wait()
}

func FuzzCompileFilter(f *testing.F) {
	for _, seed := range []string{
		`zone == "eu-1a" and "v2" in tags and metadata.version matches "^2\\."`,
		`lease is nil or any checks as c { c.status == "unhealthy" and c.interval == "10s" }`,
		`all metadata as k, v { not (v is empty) }`, `"/metadata/a~1b" != "x"`, `checks.0.headers["Host"] contains x`,
		`maintenance.enabled == true`, `((port == 80))`, `""`, `"" in "/`, `a.b.c == 0`, "zone == `a`",
	} {
		f.Add(seed)
	}
	full, bare := fullInstance(f), &registry.Instance{}
	f.Fuzz(func(t *testing.T, expression string) {
		filter, err := registry.CompileFilter(expression)
		if err != nil {
			sample.WantInvalid(t, err, "filter")
			return
		}
		for _, i := range []*registry.Instance{full, bare} {
			first, again := filter.Match(i), filter.Match(i)
			if first != again {
				t.Errorf("%q: two evaluations differ", expression)
			}
		}
	})
}

func TestCostOfAFilterIsLimited(t *testing.T) {
	for expression, allowed := range map[string]bool{
		`any tags as t { t matches "^(canary|stable|preview)-v[0-9]+\\.[0-9]+$" }`: true,
		`any checks as c { any c.headers as k, v { v == "x" } }`:                   true,
		`id matches "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"`:                 true,
		strings.Repeat(`port == 1 or `, 150) + `port == 2`:                         true,

		`all tags as a { all tags as b { a != "x" } }`:                    false,
		`all tags as a { not (any metadata as k { a == "x" }) }`:          false,
		strings.Repeat(`all tags as a { `, 5) + `a != "x"` + "}}}}}":      false,
		`any metadata as k, v { v matches "[ab]{100}" }`:                  false,
		`zone matches "` + strings.Repeat(`\\pL{1000}`, 300) + `"`:        false,
		`zone matches "(` + strings.Repeat(`a?`, 1000) + `){1000}"`:       false,
		strings.Repeat(`zone matches "a{1000}" or `, 5) + `zone is empty`: false,
	} {
		_, err := registry.CompileFilter(expression)
		if tooExpensive := err != nil && strings.Contains(err.Error(), "too expensive"); tooExpensive == allowed ||
			(allowed && err != nil) {
			t.Errorf("%.80s: %v; want allowed to be %t", expression, err, allowed)
		}
	}
}
