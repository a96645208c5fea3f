package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// forEachZeroFlag calls check for each flag of each command that can be parsed from an empty string or 0. The flag has this value,
// and is the only one in its set.
func forEachZeroFlag(check func(name string, f *pflag.Flag, set *pflag.FlagSet)) {
	root := new(process).root(new(bool))
	for _, cmd := range append(commandsBelow(root), root) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			set := pflag.NewFlagSet("", pflag.ContinueOnError)
			set.AddFlag(f)
			if set.Set(f.Name, "") == nil || set.Set(f.Name, "0") == nil {
				check(cmd.CommandPath()+" --"+f.Name, f, set)
			}
		})
	}
}

func TestRefuseZerosIgnoresHelp(t *testing.T) {
	forEachZeroFlag(func(name string, f *pflag.Flag, set *pflag.FlagSet) {
		want := fmt.Sprint(refuseZeros(set))
		for _, f.Usage = range []string{"", "limit (default 5)", "limit; 0 means none"} {
			if got := fmt.Sprint(refuseZeros(set)); got != want {
				t.Errorf("%s with the help %q: got %s, want %s", name, f.Usage, got, want)
			}
		}
	})
}

// This test finds annotations that were forgotten.
func TestZerosWorkAsHelpSays(t *testing.T) {
	forEachZeroFlag(func(name string, f *pflag.Flag, set *pflag.FlagSet) {
		switch err := refuseZeros(set); {
		case err != nil && strings.Contains(f.Usage, "; 0 "):
			t.Errorf("%s refuses 0, but its help explains 0: want the annotation zeroAllowedFlag", name)
		case err == nil && f.Value.Type() == "string" && describedDefault.MatchString(f.Usage):
			t.Errorf("%s may be empty, but its help describes a default: want the annotation nonEmptyFlag", name)
		}
	})
}
