package cli

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var errEmpty = errors.New("must not be empty")

// strictValue refuses the values that a flag would ignore or misread. An empty value usually comes
// from a variable that a script has not set. pflag would read 010 as 8, and only the first line of
// a list.
type strictValue struct{ pflag.Value }

// makeStrict wraps the flags of a command and its subcommands in [strictValue].
func makeStrict(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		f.Value = strictValue{f.Value}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			f.DefValue = "" // pflag hides these defaults only for its own types, which strictValue is not.
		}
	})
	for _, sub := range cmd.Commands() {
		makeStrict(sub)
	}
}

func (v strictValue) Set(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errEmpty
	case isInteger(v):
		n, ok := new(big.Int).SetString(text, 10) // The flag checks the range.
		if !ok {
			return errors.New("must be a decimal integer")
		}
		return v.Value.Set(n.String())
	case isCommaList(v):
		return v.setList(text)
	}
	return v.Value.Set(text)
}

func (v strictValue) setList(text string) error {
	for element := range strings.SplitSeq(text, ",") {
		words := strings.Fields(element)
		if len(words) != 1 || strings.Contains(element, `"`) {
			return errors.New("must be a comma-separated list without quotes or empty elements")
		}
		if err := v.Value.Set(words[0]); err != nil {
			return err
		}
	}
	return nil
}

func isInteger(v pflag.Value) bool {
	return strings.HasPrefix(strings.TrimPrefix(v.Type(), "u"), "int")
}

func isCommaList(v pflag.Value) bool { return v.Type() == "stringSlice" || v.Type() == "network" }

// The annotations of flags for [refuseZeros].
const (
	zeroAllowedFlag = "zero-allowed" // a number for which the command itself handles 0
	zeroHint        = "zero-hint"    // its value tells the user what to do instead of setting 0
)

// AllowZero lets a number be set to 0, because its command handles that value.
// Other numbers must not be 0.
func AllowZero(flags *pflag.FlagSet, name string) {
	annotate(flags, zeroAllowedFlag, name)
}

// ExplainZero sets the advice in the error for a number that was set to 0.
func ExplainZero(flags *pflag.FlagSet, name, advice string) {
	_ = flags.SetAnnotation(name, zeroHint, []string{advice})
}

func annotate(flags *pflag.FlagSet, annotation, name string) {
	if err := flags.SetAnnotation(name, annotation, []string{}); err != nil {
		panic(err) // The name is misspelled.
	}
}

// refuseZeros returns an error if a number was set to 0. The code takes 0 for a flag that is not
// set, so the user would silently get the default. This applies to all numbers without [AllowZero].
func refuseZeros(flags *pflag.FlagSet) (err error) {
	flags.VisitAll(func(f *pflag.Flag) {
		if err != nil || !f.Changed {
			return
		}
		allowsZero := f.Annotations[zeroAllowedFlag] != nil
		if isZeroNumber(f.Value) && !allowsZero {
			hint := cmp.Or(strings.Join(f.Annotations[zeroHint], " "), "omit it to use the default")
			err = Usagef("--%s must not be 0; %s", f.Name, hint)
		}
	})
	return err
}

func isZeroNumber(v pflag.Value) bool {
	isNumber := isInteger(v) || slices.Contains([]string{"duration", "bytes"}, v.Type())
	return isNumber && slices.Contains([]string{"", "0", "0s"}, v.String())
}

// flagError words an error of pflag like the errors for values from the environment or a file.
func flagError(_ *cobra.Command, err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		if errors.Is(err, errEmpty) {
			return Usagef("--%s %w", invalid.GetFlag().Name, errEmpty)
		}
		return Usagef("--%s: %w", invalid.GetFlag().Name, invalidValue(invalid.GetValue(), invalid.Unwrap()))
	}
	return UsageError(err)
}

func invalidValue(value string, err error) error {
	if number, ok := errors.AsType[*strconv.NumError](err); ok {
		err = number.Err
	}
	return fmt.Errorf("invalid value %q: %w", value, err)
}
