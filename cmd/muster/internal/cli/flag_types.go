package cli

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Choice is a flag that allows only certain values.
type Choice struct {
	Value   string // the default until Set
	Allowed []string
}

// Set implements pflag.Value.
func (c *Choice) Set(text string) error {
	if !slices.Contains(c.Allowed, text) {
		return fmt.Errorf("must be %s", JoinOr(c.Allowed))
	}
	c.Value = text
	return nil
}

// Type implements pflag.Value.
func (c *Choice) Type() string { return strings.Join(c.Allowed, "|") }

// String implements pflag.Value.
func (c *Choice) String() string { return c.Value }

// ByteSize is a flag for a number of bytes, with or without a unit.
type ByteSize uint64

// Set implements pflag.Value.
func (b *ByteSize) Set(text string) error {
	n, err := humanize.ParseBytes(text)
	if err != nil || strings.Contains(text, ",") { // ParseBytes reads 1,5GiB as 15GiB.
		return errors.New("must be a number of bytes, such as 268435456 or 256MiB")
	}
	*b = ByteSize(n)
	return nil
}

// Type implements pflag.Value.
func (b *ByteSize) Type() string { return "bytes" }

// String implements pflag.Value.
func (b *ByteSize) String() string {
	if *b == 0 {
		return "" // no default in the help
	}
	return fmt.Sprint(uint64(*b))
}

// KeyValues is a flag that can be repeated, each time with one key and value.
type KeyValues map[string]string

// Set implements pflag.Value.
func (kv KeyValues) Set(text string) error {
	key, value, ok := strings.Cut(text, "=")
	if !ok || key == "" {
		return errors.New("must have the form key=value")
	}
	return kv.add(key, value)
}

func (kv KeyValues) add(key, value string) error {
	if earlier, ok := kv[key]; ok && earlier != value {
		return fmt.Errorf("key %s is already set to %q", key, earlier)
	}
	kv[key] = value
	return nil
}

// Type implements pflag.Value.
func (kv KeyValues) Type() string { return "key=value" }

// String implements pflag.Value.
func (kv KeyValues) String() string {
	list := make([]string, 0, len(kv))
	for _, key := range slices.Sorted(maps.Keys(kv)) {
		list = append(list, key+"="+kv[key])
	}
	return strings.Join(list, ",")
}

// DomainNames is a flag for a list of domain names.
// It keeps them in lower case, without a final dot.
type DomainNames []string

// maxDomainBytes leaves room for the names that DNS forms below a domain.
const maxDomainBytes = 200

var validDomain = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*\.?$`)

// Set implements pflag.Value.
func (d *DomainNames) Set(text string) error {
	if len(text) > maxDomainBytes || !validDomain.MatchString(text) {
		return fmt.Errorf("must be a domain name such as muster.example.com, "+
			"at most %d bytes long and without a port or wildcard", maxDomainBytes)
	}
	*d = append(*d, strings.ToLower(strings.TrimSuffix(text, ".")))
	return nil
}

// Type implements pflag.Value.
func (d *DomainNames) Type() string { return "stringSlice" }

// String implements pflag.Value.
func (d *DomainNames) String() string { return strings.Join(*d, ",") }

// AllowedHostHelp is the help text of --allowed-host, which several commands have.
const AllowedHostHelp = "domain `name` to accept in the Host header of plaintext requests; can be repeated"

// Networks is a flag for a list of networks. An address stands for a network with only this
// address.
type Networks []netip.Prefix

// Set implements pflag.Value.
func (n *Networks) Set(text string) error {
	network, err := parseNetwork(text)
	if err != nil {
		return err
	}
	*n = append(*n, network)
	return nil
}

// Type implements pflag.Value.
func (n *Networks) Type() string { return "network" }

// String implements pflag.Value.
func (n *Networks) String() string {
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
		return netip.Prefix{}, fmt.Errorf("%q is not an IP address or a CIDR range such as 10.0.0.0/8 or fd00::/8",
			text)
	}
	if network.Masked() != network {
		return netip.Prefix{}, fmt.Errorf("%s has host bits set; "+
			"use %s for the network, or %s for the single address",
			text, network.Masked(), network.Addr())
	}
	return network, nil
}

// Lifetime is a flag for a positive duration that may also be given in days.
type Lifetime time.Duration

// Set implements pflag.Value.
func (l *Lifetime) Set(text string) error {
	d, err := time.ParseDuration(text)
	number, inDays := strings.CutSuffix(text, "d")
	if days, daysErr := strconv.ParseUint(number, 10, 16); inDays && daysErr == nil {
		d = time.Duration(days) * 24 * time.Hour
		err = nil
	}
	if err != nil || d <= 0 {
		return errors.New("must be a positive number of days, hours, minutes or seconds, such as 90d or 12h")
	}
	*l = Lifetime(d)
	return nil
}

// String implements pflag.Value.
func (l *Lifetime) String() string {
	if *l == 0 {
		return "" // no default in the help
	}
	return time.Duration(*l).String()
}

// Type implements pflag.Value.
func (*Lifetime) Type() string { return "duration" }
