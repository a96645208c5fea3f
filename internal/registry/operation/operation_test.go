package operation_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestValidName(t *testing.T) {
	for valid, names := range map[bool][]string{
		true: {
			"a", "payments", "Payments_v2.eu-1:8080", "-", "10.0.0.7:8080", "2001:db8::1:8080", "/from/consul",
			"from//consul/", "a/..b/c..", strings.Repeat("n", 128),
		},
		false: {
			"", strings.Repeat("n", 129), ".hidden", ".", "..", "../etc/passwd", "a/../../etc/passwd", "a/..", "/..",
			"a/./b", `a\..\b`, "a%2F..%2Fb", "two words", "tab\t", "line\n", "nul\x00", "bell\a", "del\x7f",
			"zahlungen-ü", "p\u0430yments", "支払い", "right\u202eleft", "zero\u200bwidth", "bom\ufeff", "half\xff", "a?b",
			"a#b", "a*", "a;b", "a@b", "[::1]:80", "fe80::1%eth0:80", "<script>", "${jndi:ldap://x}",
			strings.Repeat("../", 1_000_000),
		},
	} {
		for _, name := range names {
			if registry.ValidName(name) != valid {
				t.Errorf("ValidName(%.40q) = %t; want %t", name, !valid, valid)
			}
			for field, other := range map[string]string{"service": "id", "id": "service"} {
				names := map[string]string{field: name, other: "fine"}
				i := sample.Instance()
				i.Service, i.ID = registry.FoldName(names["service"]), names["id"]
				report := registry.Report{Status: registry.Healthy}
				if valid {
					field = ""
				}
				sample.WantInvalid(t, i.Validate(), field)
				sample.WantInvalid(t, operation.Deregister{Service: i.Service, ID: i.ID}.Validate(), field)
				sample.WantInvalid(t,
					operation.ReportHealth{Service: i.Service, ID: i.ID, Report: report}.Validate(), field)
				sample.WantInvalid(t, operation.SetMaintenance{Service: i.Service, ID: i.ID}.Validate(), field)
			}
		}
	}
}

func TestValidateText(t *testing.T) {
	for valid, texts := range map[bool][]string{
		true: {
			"v2", "two words", "Zürich – 東京 🚀", "e\u0301", "a\u00a0b",
		},
		false: {
			"null\x00", "escape\x1b[31m", "tab\t", "line\nline", "del\x7f", "c1\u0085", "embedded right\u202aleft",
			"override\u202eevil", "isolate\u2066x\u2069", "mark\u200f", "arabic mark\u061c", "zero\u200bwidth",
			"bom\ufeff", "tag\U000e0041", "line\u2028separator", "private\ue000", "unassigned\U000fffff", "half\xff",
			"surrogate\xed\xa0\x80",
		},
	} {
		for _, text := range texts {
			t.Run(fmt.Sprintf("%+q", text), func(t *testing.T) {
				maintenance := registry.Maintenance{Enabled: true, Reason: text}
				for field, v := range map[string]interface{ Validate() error }{
					"reason": operation.SetMaintenance{Service: "payments", ID: "p1", Maintenance: maintenance},
					"zone":   sample.Register(sample.Instance(func(i *registry.Instance) { i.Zone = text })),
					"tags[1]": sample.Register(sample.Instance(func(i *registry.Instance) {
						i.Tags = []string{"fine", text}
					})),
					fmt.Sprintf("metadata[%q]", text): sample.Register(sample.Instance(func(i *registry.Instance) {
						i.Metadata = map[string]string{text: "fine"}
					})),
					`metadata["key"]`: sample.Register(sample.Instance(func(i *registry.Instance) {
						i.Metadata = map[string]string{"key": text}
					})),
					"checks[0].name": sample.Register(sample.Checked(func(c *registry.Check) { c.Name = text })),
					`checks[0].headers["H"]`: sample.Register(sample.Checked(func(c *registry.Check) {
						c.Headers = map[string]string{"H": text}
					})),
					"checks[0].grpc_service": sample.Register(sample.Checked(func(c *registry.Check) {
						c.Type, c.GRPCService = registry.CheckGRPC, text
					})),
				} {
					if valid {
						field = ""
					}
					sample.WantInvalid(t, v.Validate(), field)
				}
			})
		}
	}
}

func TestValidateOperationsOfTheLeader(t *testing.T) {
	longest := operation.Cause{
		Period: 1, Since: operation.NumPeriodStarts - 1, SeenBy: slices.Repeat([]string{strings.Repeat("n", 128)}, 8),
	}
	for _, c := range []struct {
		service, id string
		cause       operation.Cause
		field       string
	}{
		{"payments", "p1", operation.Cause{}, ""},
		{"payments", "p1", longest, ""},
		{"", "p1", longest, "service"},
		{"payments", "two words", longest, "id"},
		{"payments", "p1", operation.Cause{Since: operation.NumPeriodStarts}, "cause.since"},
		{"payments", "p1", operation.Cause{SeenBy: []string{"n1", "\xff"}}, "cause.seen_by"},
		{"payments", "p1", operation.Cause{SeenBy: []string{longest.SeenBy[0] + "n"}}, "cause.seen_by"},
		{"payments", "p1", operation.Cause{SeenBy: slices.Repeat([]string{"n"}, 9)}, "cause.seen_by"},
	} {
		lease := operation.LeaseName{Service: c.service, ID: c.id, Index: 1}
		check := update("http", registry.Warning)
		check.Service, check.ID, check.Cause = c.service, c.id, c.cause
		sample.WantInvalid(t, check.Validate(), c.field)
		sample.WantInvalid(t, operation.ExpireLease{LeaseName: lease, Cause: c.cause}.Validate(), c.field)
		sample.WantInvalid(t, operation.ReviveLease{LeaseName: lease, Cause: c.cause}.Validate(), c.field)
		sample.WantInvalid(t, operation.DeregisterExpired{LeaseName: lease, Cause: c.cause}.Validate(), c.field)
	}
	sample.WantInvalid(t, update("", registry.Healthy).Validate(), "check")
	sample.WantInvalid(t, update("\xff", registry.Healthy).Validate(), "check")
	sample.WantInvalid(t, update("http", "passing").Validate(), "status")
	check := update("http", registry.Healthy)
	check.Report.Output = "\xff"
	sample.WantInvalid(t, check.Validate(), "output")
}
