package registry

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Limits of names, strings and checks. Other fields have limits too, which an [InvalidError] names when they are
// exceeded.
const (
	MaxNameBytes          = 128   // of a service, and of an instance ID
	MaxOutputBytes        = 4_096 // of a report; [Report.Normalize] removes the rest
	MaxReasonBytes        = 1_024 // of a maintenance
	MaxChecks             = 16    // health checks of an instance
	MaxConsulCheckIDBytes = 512   // of the name of a check from Consul's API
	MaxCheckTimeout       = 30 * time.Second
)

// The limits for what clients may send. They apply to requests and not to the log: a stricter limit in a later version
// must not change the result of an old log entry.
const (
	maxRegistrationIDBytes = 64

	maxWeight    = 65_535
	maxZoneBytes = 128

	maxTags     = 64
	maxTagBytes = 128

	maxMetadata           = 64 // pairs
	maxMetadataKeyBytes   = 128
	maxMetadataValueBytes = 1_024

	minLeaseTTL        = time.Second
	maxLeaseTTL        = 24 * time.Hour
	minDeregisterAfter = time.Second
	maxDeregisterAfter = 365 * 24 * time.Hour

	maxCheckNameBytes   = 128
	minCheckInterval    = time.Second
	maxCheckInterval    = 24 * time.Hour
	maxCheckThreshold   = 1_000 // for Rise and Fall
	maxCheckPathBytes   = 1_024
	maxHeaders          = 32
	maxHeaderNameBytes  = 128
	maxHeaderValueBytes = 1_024
	maxExpectBodyBytes  = 1_024
	maxGRPCServiceBytes = 256

	maxFilterBytes = 4_096
)

// Validate checks what a client may register. The instance must have gone through [Instance.Normalize]. The error is an
// [InvalidError] for the first invalid field.
func (i *Instance) Validate() error {
	if FoldName(i.Spelling()) != i.Service {
		return invalid("service", "is not normalized: %.130q must be %.130q in lower case", i.Service, i.Spelling())
	}
	minPort, address := 1, i.Address
	if i.Consul != nil { // Docker Compose makes host names with underscores.
		minPort, address = 0, strings.ReplaceAll(address, "_", "x")
	}
	return cmp.Or(
		validateName("service", i.Service),
		i.validateConsul(),
		validateAddress("address", address),
		validateRange("port", i.Port, minPort, 65_535),
		validateName("id", i.ID), // After address and port, which its default consists of.
		validateText("zone", i.Zone, 0, maxZoneBytes),
		validateRange("weight", i.Weight, 1, maxWeight),
		i.validateTags(),
		i.validateMetadata(),
		i.Lease.validate(),
		i.validateChecks(),
		i.validateIdentity(),
		ValidateRegistrationID(i.RegistrationID),
	)
}

func (i *Instance) validateTags() error {
	count, minBytes, maxBytes := maxTags, 1, maxTagBytes
	if i.Consul != nil {
		count, minBytes, maxBytes = maxConsulTags, 0, maxConsulTagBytes
	}
	if err := validateCount("tags", len(i.Tags), count); err != nil {
		return err
	}
	for n, tag := range i.Tags {
		if err := validateText(fmt.Sprintf("tags[%d]", n), tag, minBytes, maxBytes); err != nil {
			return err
		}
	}
	return nil
}

func (i *Instance) validateMetadata() error {
	if err := validateCount("metadata", len(i.Metadata), maxMetadata); err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(i.Metadata)) { // Sorted, so that equal documents get equal errors.
		err := cmp.Or(
			validateText("key", key, 1, maxMetadataKeyBytes),
			validateText("value", i.Metadata[key], 0, maxMetadataValueBytes),
		)
		if err != nil {
			return invalid(fmt.Sprintf("metadata[%q]", key), "%v", err)
		}
	}
	return nil
}

func (i *Instance) validateChecks() error {
	if err := validateCount("checks", len(i.Checks), MaxChecks); err != nil {
		return err
	}
	for n := range i.Checks {
		field, name := fmt.Sprintf("checks[%d].", n), i.Checks[n].Name
		if err := i.Checks[n].validate(field); err != nil {
			return err
		}
		if first := i.checkIndex(name); first != n {
			return invalid(field+"name", "must be unique within the instance, but checks[%d] has the name %q too; "+
				"the default is the type of the check", first, name)
		}
	}
	return nil
}

// validateAddress accepts an IP address of a single machine, or a host name; see RFC 1123, section 2.1.
// ValidateAddress returns an [InvalidError] unless an instance can have the address.
func ValidateAddress(address string) error { return validateAddress("address", address) }

func validateAddress(field, s string) error {
	if s == "" {
		return invalid(field, "must be the IP address or host name at which clients reach the instance")
	}
	if ip, err := netip.ParseAddr(s); err == nil {
		if ip.Zone() != "" {
			return invalid(field, "must not have a zone, which is valid on one machine only: %q", s)
		}
		if ip = ip.Unmap(); ip.IsUnspecified() || ip.IsMulticast() {
			return invalid(field, "%s is not the address of a single machine; clients must be able to reach it", s)
		}
		return nil
	}
	labels := strings.Split(s, ".")
	if len(s) > 253 || slices.ContainsFunc(labels, invalidLabel) {
		return invalid(field, "is neither an IP address (without brackets and port) nor a host name: %.260q", s)
	}
	if strings.Trim(labels[len(labels)-1], "0123456789") == "" { // The last label of a host name is never a number.
		return invalid(field, "is not a valid IP address: %q", s)
	}
	return nil
}

func invalidLabel(label string) bool {
	return label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' ||
		strings.ContainsFunc(label, func(r rune) bool { return !isAlphanumeric(r) && r != '-' })
}

func isAlphanumeric(r rune) bool {
	return (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9')
}

// validateText checks a string that is shown in terminals, logs and web pages. It rejects control characters, format
// characters such as those for the text direction, and all others that are not visible: they could manipulate the
// output around them.
func validateText(field, s string, minBytes, maxBytes int) error {
	switch {
	case len(s) < minBytes:
		return invalid(field, "must not be empty")
	case len(s) > maxBytes:
		return tooLong(field, len(s), maxBytes)
	case !utf8.ValidString(s):
		return invalid(field, "is not valid UTF-8: %q", s)
	}
	for at, r := range s {
		if !unicode.IsGraphic(r) {
			return invalid(field, "contains the unprintable character %U at byte %d", r, at)
		}
	}
	return nil
}

// validateLength checks a string that is only shown as JSON, so it may have line breaks.
func validateLength(field, s string, maxBytes int) error {
	switch {
	case len(s) > maxBytes:
		return tooLong(field, len(s), maxBytes)
	case !utf8.ValidString(s):
		return invalid(field, "is not valid UTF-8")
	}
	return nil
}

func validateRange[T int | Duration](field string, v, lowest, highest T) error {
	if v < lowest || v > highest {
		return invalid(field, "must be %v to %v, not %v", lowest, highest, v)
	}
	return nil
}

func validateCount(field string, n, highest int) error {
	if n > highest {
		return invalid(field, "has %d entries; at most %d are allowed", n, highest)
	}
	return nil
}

func tooLong(field string, n, highest int) error {
	return invalid(field, "is %d bytes long; at most %d are allowed", n, highest)
}
