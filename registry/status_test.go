package registry_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestNormalizeReport(t *testing.T) {
	for sent, want := range map[string]string{
		"200 OK":                          "200 OK",
		strings.Repeat("x", 4_096):        strings.Repeat("x", 4_096),
		strings.Repeat("x", 4_097):        strings.Repeat("x", 4_096),
		strings.Repeat("x", 4_095) + "ü…": strings.Repeat("x", 4_095),
		"a\xff\xfeb":                      "a�b",
		strings.Repeat("\xffx", 2_048):    strings.Repeat("�x", 1_024),
	} {
		r := registry.Report{Status: registry.Unhealthy, Output: sent}.Normalize()
		if r.Status != registry.Unhealthy || r.Output != want || !utf8.ValidString(r.Output) {
			t.Errorf("%.10q… of %d bytes: got %.10q… of %d bytes; want %d bytes of UTF-8",
				sent, len(sent), r.Output, len(r.Output), len(want))
		}
		sample.WantInvalid(t, r.Validate(""), "")
	}
}

func TestOutputOfACheckIsNotParsed(t *testing.T) {
	c := registry.Check{Type: registry.CheckHTTP, Status: registry.Warning, Output: "partly reachable: n1"}
	if !c.Warns() {
		t.Error("a warning without a reason does not count, want that it does whatever its output is")
	}
	c.Output = ""
	c.Reason = registry.ReasonPartlyReachable
	if c.Warns() {
		t.Error("a partly reachable instance has a warning about itself, want none")
	}
}
