package auth

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern, service string
		want             bool
	}{
		{"pay", "pay", true}, {"pay", "payments", false}, {"pay", "", false},
		{"pay", "Pay", true}, {"PAY*", "payroll", true}, {"k*", "\u212a", false},
		{"pay*", "pay", true}, {"pay*", "payments", true}, {"pay*", "pa", false}, {"pay*", "repay", false},
		{"team/*", "team/a", true}, {"team/*", "team", false},
		{"*", "a", true}, {"*", AllServices, true}, {"a*", AllServices, false},
	} {
		p := Patterns{c.pattern}
		if err := p.Validate("read"); err != nil || p.Match(c.service) != c.want {
			t.Errorf("%q for %q: got %t, %v, want %t", c.pattern, c.service, !c.want, err, c.want)
		}
	}
	for _, p := range []Patterns{
		{""}, {"**"}, {"*a"}, {"a*b"}, {"a b"}, {".*"}, strings.Fields(strings.Repeat("a ", maxPatterns+1)),
	} {
		if p.Validate("read") == nil {
			t.Errorf("%q is valid, want an error", p)
		}
	}
}

func TestSecretIsNotPrinted(t *testing.T) {
	secret := NewSecret()
	subject := struct{ Token Secret }{secret}
	var text bytes.Buffer
	fmt.Fprintf(&text, "%s %v %q %+v", secret, secret, secret, subject)
	slog.New(slog.NewJSONHandler(&text, nil)).Info("", "secret", secret, "subject", subject)
	slog.New(slog.NewTextHandler(&text, nil)).Info("", "secret", secret, "subject", subject)
	_, err := ParseSecret("secret " + string(secret))
	if fmt.Fprint(&text, err); err == nil || strings.Contains(text.String(), string(secret)) {
		t.Errorf("got %s, want an error and no secret", &text)
	}
}
