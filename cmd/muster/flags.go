package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var errEmpty = errors.New("must not be empty")

// strictValue refuses the values that a flag would ignore or misread. An empty value usually comes from a variable that
// a script has not set. pflag would read 010 as 8, and only the first line of a list.
type strictValue struct{ pflag.Value }

// makeStrict wraps the flags of a command and its subcommands in [strictValue].
func makeStrict(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		f.Value = strictValue{f.Value}
		if f.DefValue == "0s" || f.DefValue == "[]" {
			f.DefValue = "" // The help leaves these out only for the types of pflag.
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
			return errors.New("must be a whole decimal number")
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
			return errors.New("must be a list with commas, without quotes and without empty elements")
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

func annotate(flags *pflag.FlagSet, annotation, name string) {
	if err := flags.SetAnnotation(name, annotation, []string{}); err != nil {
		panic(err) // The name is misspelled.
	}
}

// refuseZeros returns an error if a number was set to 0, but would get its default, because 0 stands for a flag that is
// not set. This applies to all numbers without [zeroAllowedFlag].
func refuseZeros(flags *pflag.FlagSet) (err error) {
	flags.VisitAll(func(f *pflag.Flag) {
		if err != nil || !f.Changed {
			return
		}
		value := f.Value.String()
		isNumber := isInteger(f.Value) || f.Value.Type() == "duration" || f.Value.Type() == "bytes"
		if isNumber && (value == "" || value == "0" || value == "0s") && f.Annotations[zeroAllowedFlag] == nil {
			hint := cmp.Or(strings.Join(f.Annotations[zeroHint], " "), "omit it to get the default")
			err = usagef("--%s must not be 0; %s", f.Name, hint)
		}
	})
	return err
}

// choice is a flag that allows only certain values.
type choice struct {
	value   string // the default until Set
	allowed []string
}

func (c *choice) Set(text string) error {
	if !slices.Contains(c.allowed, text) {
		return fmt.Errorf("must be %s", joinOr(c.allowed))
	}
	c.value = text
	return nil
}

func (c *choice) Type() string { return strings.Join(c.allowed, "|") }

func (c *choice) String() string { return c.value }

// byteSize is a flag for a number of bytes, with or without a unit.
type byteSize uint64

func (b *byteSize) Set(text string) error {
	n, err := humanize.ParseBytes(text)
	if err != nil || strings.Contains(text, ",") { // ParseBytes reads 1,5GiB as 15GiB.
		return errors.New("must be a number of bytes, such as 268435456 or 256MiB")
	}
	*b = byteSize(n)
	return nil
}

func (b *byteSize) Type() string { return "bytes" }

func (b *byteSize) String() string {
	if *b == 0 {
		return "" // no default in the help
	}
	return fmt.Sprint(uint64(*b))
}

// keyValues is a flag that can be repeated, each time with one key and value.
type keyValues map[string]string

func (kv keyValues) Set(text string) error {
	key, value, ok := strings.Cut(text, "=")
	if !ok || key == "" {
		return errors.New("must have the form key=value")
	}
	return kv.add(key, value)
}

func (kv keyValues) add(key, value string) error {
	if earlier, ok := kv[key]; ok && earlier != value {
		return fmt.Errorf("the key %s already has the value %q", key, earlier)
	}
	kv[key] = value
	return nil
}

func (kv keyValues) Type() string { return "key=value" }

func (kv keyValues) String() string {
	list := make([]string, 0, len(kv))
	for _, key := range slices.Sorted(maps.Keys(kv)) {
		list = append(list, key+"="+kv[key])
	}
	return strings.Join(list, ",")
}

// domainNames is a flag for a list of domain names. It keeps them in lower case, without a final dot.
type domainNames []string

// maxDomainBytes leaves room for the names that DNS forms below a domain.
const maxDomainBytes = 200

var validDomain = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*\.?$`)

func (d *domainNames) Set(text string) error {
	if len(text) > maxDomainBytes || !validDomain.MatchString(text) {
		return fmt.Errorf("must be a name such as muster.example.com, without a port or *, and at most %d bytes long", maxDomainBytes)
	}
	*d = append(*d, strings.ToLower(strings.TrimSuffix(text, ".")))
	return nil
}

func (d *domainNames) Type() string { return "stringSlice" }

func (d *domainNames) String() string { return strings.Join(*d, ",") }

// The help of flags that several commands have.
const (
	allowedHostHelp = "domain `name` that requests without TLS may have in the header Host; can be repeated"
	dnsDomainHelp   = "further `domain` that DNS answers for, besides muster and consul; can be repeated"
)

// networks is a flag for a list of networks. An address stands for a network with only this address.
type networks []netip.Prefix

func (n *networks) Set(text string) error {
	network, err := parseNetwork(text)
	if err != nil {
		return err
	}
	*n = append(*n, network)
	return nil
}

func (n *networks) Type() string { return "network" }

func (n *networks) String() string {
	list := make([]string, len(*n))
	for i, network := range *n {
		list[i] = network.String()
	}
	return strings.Join(list, ",")
}

func parseNetwork(text string) (netip.Prefix, error) {
	if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
		return netip.PrefixFrom(address, address.BitLen()), nil
	}
	network, err := netip.ParsePrefix(text)
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("%q is neither a network such as 10.0.0.0/8 or fd00::/8, nor an address", text)
	}
	if network.Masked() != network {
		return netip.Prefix{}, fmt.Errorf("%s is an address with a prefix length: use %s for the network, or %s for the address",
			text, network.Masked(), network.Addr())
	}
	return network, nil
}

// flagError converts an error of pflag to the form that values from other sources have.
func flagError(_ *cobra.Command, err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		if errors.Is(err, errEmpty) {
			return usagef("--%s %w", invalid.GetFlag().Name, errEmpty)
		}
		return usagef("--%s: %w", invalid.GetFlag().Name, invalidValue(invalid.GetValue(), invalid.Unwrap()))
	}
	return &usageError{err}
}

func invalidValue(value string, err error) error {
	if number, ok := errors.AsType[*strconv.NumError](err); ok {
		err = number.Err
	}
	return fmt.Errorf("invalid value %q: %w", value, err)
}

// lifetime is a flag for a positive duration that may also be given in days.
type lifetime time.Duration

func (l *lifetime) Set(text string) error {
	d, err := time.ParseDuration(text)
	if days, daysErr := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); daysErr == nil && strings.HasSuffix(text, "d") {
		d, err = time.Duration(days)*24*time.Hour, nil
	}
	if err != nil || d <= 0 {
		return errors.New("must be a positive number of days, hours, minutes or seconds, such as 90d or 12h")
	}
	*l = lifetime(d)
	return nil
}

func (l *lifetime) String() string {
	if *l == 0 {
		return "" // no default in the help
	}
	return time.Duration(*l).String()
}

func (*lifetime) Type() string { return "duration" }
