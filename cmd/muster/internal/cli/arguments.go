package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/registry"
)

// ExactArgs requires exactly these arguments. None may be empty, and those called SERVICE and ID
// must be valid names.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return Usagef("missing %s; usage: %s", strings.Join(names[len(args):], " and "), UsageLine(cmd))
		}
		if len(args) > len(names) {
			return Usagef("unexpected argument %q; usage: %s", args[len(names)], UsageLine(cmd))
		}
		for i, arg := range args {
			isName := names[i] == "SERVICE" || names[i] == "ID"
			if isName && !registry.ValidName(arg) {
				return InvalidName(names[i], arg)
			}
			if arg == "" {
				return Usagef("%s %w", names[i], errEmpty)
			}
		}
		return nil
	}
}

// OptionalArgs is like [ExactArgs], but allows fewer arguments.
func OptionalArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		return ExactArgs(names[:min(len(args), len(names))]...)(cmd, args)
	}
}

// UsageLine returns the command with its arguments, such as "muster discover SERVICE", for an error
// message.
func UsageLine(cmd *cobra.Command) string {
	return cmd.Parent().CommandPath() + " " + cmd.Use
}

// InvalidName returns the usage error for an argument or a flag whose value [registry.ValidName]
// refuses.
func InvalidName(argument, value string) error {
	const characters = "A-Z a-z 0-9 . _ : - /"
	return Usagef("%s: %q is not a valid name: must be 1 to %d characters from %s and must not start with a dot",
		argument, value, registry.MaxNameBytes, characters)
}

// ReportableStatuses are the statuses that clients can report.
var ReportableStatuses = []string{string(registry.Healthy), string(registry.Unhealthy), string(registry.Unknown)}
