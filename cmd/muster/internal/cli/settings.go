package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	envPrefix = "MUSTER_"

	// settingAnnotation marks a flag as a setting; see [AddSettings].
	settingAnnotation = "setting"
)

// AddSettings adds the flags that define creates to a set of flags, as settings. A setting can also
// come from the environment or the configuration file. All other flags work only on the command
// line.
//
// A variable may be left from an earlier command, and the user does not see it in the command line.
// So only the common flags and the flags of commands that keep running are settings, and never a
// flag that confirms, forces or removes something.
func AddSettings(flags *pflag.FlagSet, define func(settings *pflag.FlagSet)) {
	settings := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.SortFlags = false
	define(settings)
	settings.VisitAll(func(f *pflag.Flag) {
		annotate(settings, settingAnnotation, f.Name)
	})
	flags.AddFlagSet(settings)
}

// isSetting reports whether a command takes a flag from the environment and the configuration file.
func isSetting(cmd *cobra.Command, name string) bool {
	f := cmd.Flags().Lookup(name)
	return isMarkedAsSetting(f) && TakesFlag(cmd, f)
}

func isMarkedAsSetting(f *pflag.Flag) bool {
	return f != nil && f.Annotations[settingAnnotation] != nil
}

// loadSettings reads the settings that are not on the command line from the environment and the
// configuration file. All values go through the parsers of the flags, so they mean the same
// everywhere.
func (p *Program) loadSettings(cmd *cobra.Command) error {
	if !TakesFlag(cmd, cmd.Flag(configFlag)) {
		return nil // The command has no settings.
	}
	file, err := p.readConfigFile(cmd)
	if err != nil {
		return err
	}
	fromFlags := p.Connection.Credentials
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		isUnsetSetting := isSetting(cmd, f.Name) && !f.Changed
		if err == nil && isUnsetSetting {
			err = p.loadSetting(f, file)
		}
	})
	p.chooseCredential(fromFlags)
	return err
}

// loadSetting sets a flag to the value of its variable, or else to its value in the file.
func (p *Program) loadSetting(f *pflag.Flag, file *configFile) error {
	source := file.position(f.Name)
	value := file.values[f.Name]
	variable := variableName(f.Name)
	if text := p.Getenv(variable); text != "" && !isServiceLink(variable, text) {
		source = variable
		value = text
	}
	if value == nil {
		return nil
	}
	if err := setFlag(f, value); err != nil {
		return Usagef("%s: %w", source, err)
	}
	return nil
}

// isServiceLink reports whether the container runtime has set a variable. For a Service or a link
// named muster, Kubernetes and Docker set MUSTER_PORT to a URL.
func isServiceLink(variable, value string) bool {
	protocol, _, isURL := strings.Cut(value, "://")
	isLinkURL := isURL && slices.Contains([]string{"tcp", "udp", "sctp"}, protocol)
	return variable == variableName("port") && isLinkURL
}

func variableName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Getenv returns the value of a variable in the environment of the program, or "".
func (p *Program) Getenv(name string) (value string) {
	for _, variable := range p.Environ() {
		if v, ok := strings.CutPrefix(variable, name+"="); ok {
			value = v // The last one counts, as in a shell.
		}
	}
	return value
}

// setFlag sets a flag to a string, []string or keyValues.
// A list means the same as a flag that is repeated.
//
// Afterwards the flag counts as changed, but [pflag.FlagSet.Visit] still visits only the flags of
// the command line.
func setFlag(f *pflag.Flag, value any) error {
	f.Changed = true
	strict, _ := f.Value.(strictValue) // The flags that Cobra adds are not strict.
	keyValue, isKeyValue := strict.Value.(KeyValues)
	switch value := value.(type) {
	case string:
		if isKeyValue {
			return setEach(f, strings.Split(value, ",")...)
		}
		return setEach(f, value)
	case []string:
		isList := isCommaList(f.Value) || f.Value.Type() == "stringArray"
		if isKeyValue || isList {
			return setEach(f, value...)
		}
	case KeyValues:
		if isKeyValue {
			maps.Copy(keyValue, value)
			return nil
		}
	}
	return fmt.Errorf("must be a single value (%s)", f.Value.Type())
}

func setEach(f *pflag.Flag, values ...string) error {
	if len(values) == 0 && f.DefValue != "" {
		return errEmpty // The flag would keep its default.
	}
	for _, value := range values {
		if err := f.Value.Set(value); err != nil {
			return invalidValue(value, err)
		}
	}
	return nil
}
