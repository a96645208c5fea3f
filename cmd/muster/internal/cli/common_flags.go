package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// commonFlagsAnnotation lists the common flags of a command that does not take all of them.
const commonFlagsAnnotation = "common-flags"

// addCommonFlags adds the flags that all commands inherit from the root.
func (p *Program) addCommonFlags(root *cobra.Command) {
	AddSettings(root.PersistentFlags(), p.Connection.addTo)
	root.PersistentFlags().String(configFlag, "",
		"path to a YAML configuration file whose keys are flag names, such as addr")
}

// LimitCommonFlags lets a command take only the named common flags, because the others would have
// no effect. It returns the command.
func LimitCommonFlags(cmd *cobra.Command, names ...string) *cobra.Command {
	cmd.Annotations = map[string]string{commonFlagsAnnotation: strings.Join(names, " ")}
	return cmd
}

// TakesFlag reports whether a command takes one of its own or its inherited flags.
func TakesFlag(cmd *cobra.Command, f *pflag.Flag) bool {
	names, isLimited := cmd.Annotations[commonFlagsAnnotation]
	// The name is not enough to recognize a common flag: muster server has a --tls-dir of its own.
	isCommon := f == cmd.Root().PersistentFlags().Lookup(f.Name)
	if isLimited && isCommon {
		return slices.Contains(strings.Fields(names), f.Name)
	}
	return true
}

// refuseUnusedFlags returns an error if the command line has a common flag that the command does
// not take.
func refuseUnusedFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if !TakesFlag(cmd, f) {
			err = Usagef("--%s has no effect on '%s'", f.Name, cmd.CommandPath())
		}
	})
	return err
}

// hideUnusedFlags leaves the common flags that a command does not take out of its help.
func hideUnusedFlags(cmd *cobra.Command) {
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		f.Hidden = !TakesFlag(cmd, f)
	})
}
