package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// forEachZeroFlag calls check for each flag of each command that can be parsed from 0. The command is in a new tree,
// and only this flag is set.
func forEachZeroFlag(t *testing.T, check func(cmd *cobra.Command, f *pflag.Flag)) {
	root := newTree()
	for _, listed := range append(commandsBelow(root), root) {
		listed.LocalFlags().VisitAll(func(f *pflag.Flag) {
			cmd := newCommand(t, listed.CommandPath())
			if cmd.ParseFlags([]string{"--" + f.Name + "=0"}) == nil {
				check(cmd, cmd.Flag(f.Name))
			}
		})
	}
}

func TestRefuseZerosIgnoresHelp(t *testing.T) {
	forEachZeroFlag(t, func(cmd *cobra.Command, f *pflag.Flag) {
		want := fmt.Sprint(prepare(cmd))
		for _, f.Usage = range []string{"", "limit (default 5)", "limit; 0 means none"} {
			if got := fmt.Sprint(prepare(cmd)); got != want {
				t.Errorf("%s --%s with the help %q: got %s, want %s", cmd.CommandPath(), f.Name, f.Usage, got, want)
			}
		}
	})
}

// This test finds annotations that were forgotten.
func TestZerosWorkAsHelpSays(t *testing.T) {
	forEachZeroFlag(t, func(cmd *cobra.Command, f *pflag.Flag) {
		if prepare(cmd) != nil && strings.Contains(f.Usage, "; 0 ") {
			t.Errorf("%s --%s refuses 0, but its help explains 0: want cli.AllowZero", cmd.CommandPath(), f.Name)
		}
	})
}

func TestAllFlagsAreStrict(t *testing.T) {
	root := newTree()
	for _, cmd := range append(commandsBelow(root), root) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			refused := []string{"", " "}
			switch kind := f.Value.Type(); {
			case strings.Contains(kind, "int"):
				refused = append(refused, "0x10", "0o7", "0b1", "1_000", "1e3", "18446744073709551616")
				if err := f.Value.Set("010"); err != nil || f.Value.String() != "10" {
					t.Errorf("%s --%s 010: got %s and %v, want 10", cmd.CommandPath(), f.Name, f.Value, err)
				}
			case strings.HasSuffix(kind, "Slice"), kind == "network":
				refused = append(refused, "::1,", ",::1", "::1,,::2", "::1\n::2", "::1 ::2", `"::1"`)
			}
			for _, text := range refused {
				if cmd.ParseFlags([]string{"--" + f.Name + "=" + text}) == nil {
					t.Errorf("%s --%s accepts %q, want an error", cmd.CommandPath(), f.Name, text)
				}
				if slices.Contains(listedSettings(cmd), f.Name) {
					wantRefusedInFile(t, cmd.CommandPath(), fmt.Sprintf("%s: %q", f.Name, text))
					wantRefusedInFile(t, cmd.CommandPath(), fmt.Sprintf("%s: [%q]", f.Name, text))
				}
			}
		})
	}
}

// wantRefusedInFile expects that a command refuses a line of the configuration file.
func wantRefusedInFile(t *testing.T, path, line string) {
	t.Helper()
	err := prepare(newCommand(t, path), "--config", writeConfig(t, line))
	if err == nil || !strings.Contains(err.Error(), ", line 1: ") {
		t.Errorf("%s with %s in its file: got %v, want an error about that line", path, line, err)
	}
}

func TestNoValueIsIgnored(t *testing.T) {
	run(t, "", "cluster remove", "").wantError(exitUsage, "NODE must not be empty")
	run(t, "", "services --meta a=1 --meta a=2").wantError(exitUsage, "is already set to")
	for _, line := range []string{"addr: []", `zone: ""`, "meta: {a: 1, a: 2}"} {
		run(t, "", "run web --port 1 --config "+writeConfig(t, line)+" -- true").wantError(exitUsage, "line 1")
	}
}

const tagWithComma = `a,"b"`

func TestOneTagIsOneTag(t *testing.T) {
	const inQuery, inBody = "tag=a%2C%22b%22", `"tags":["a,\"b\""]`
	for line, want := range map[string]string{
		"services": inQuery, "discover web": inQuery, "watch web": inQuery, "register web --address a --port 1": inBody,
	} {
		if got := requestsOf(t, nil, line+" --tag="+tagWithComma); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}

func TestOneTagIsOneTagInEachSource(t *testing.T) {
	for source, test := range map[string]struct{ variable, flag string }{
		"flag":     {flag: "--tag=" + tagWithComma},
		"variable": {variable: "MUSTER_TAG=" + tagWithComma},
		"file":     {flag: "--config=" + writeConfig(t, "tag: "+tagWithComma)},
		"list":     {flag: "--config=" + writeConfig(t, "tag:", "- "+tagWithComma)},
	} {
		instance := instanceOfRun(t, []string{test.variable}, "--port 1 "+test.flag)
		if want := []string{tagWithComma}; !slices.Equal(instance.Tags, want) {
			t.Errorf("with a %s: got the tags %q, want %q", source, instance.Tags, want)
		}
	}
}

func TestDomainNames(t *testing.T) {
	c, _ := serverConfig(t, []string{"MUSTER_DNS_DOMAIN=SD.example.com.,corp"}, "--data-dir d")
	if want := []string{"sd.example.com", "corp"}; !slices.Equal(c.DNSDomains, want) {
		t.Errorf("got %q, want %q", c.DNSDomains, want)
	}
	for _, name := range []string{
		".", "a..b", "*.example", "a.example:80", "http://a.example", strings.Repeat("a.", 101),
	} {
		_, r := serverConfig(t, nil, "--data-dir d --allowed-host "+name)
		r.wantError(exitUsage, "--allowed-host", "must be a domain name")
	}
}
