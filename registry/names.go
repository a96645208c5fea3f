package registry

import (
	"cmp"
	"strings"
)

// ValidName reports whether s can be the name of a service or the ID of an instance: 1 to
// [MaxNameBytes] characters of "A-Z a-z 0-9 . _ : - /", without a dot at the beginning. A slash has
// no meaning, but "." and ".." must not stand between slashes, because a proxy could resolve them
// as a path.
func ValidName(s string) bool { return validateName("", s) == nil }

// FoldName returns the name of a service in lower case. Names match in any case, and the registry
// stores and returns this form. Only ASCII letters change, so an invalid name stays invalid:
// [strings.ToLower] would turn the Kelvin sign into a "k".
func FoldName(name string) string {
	var folded []byte // It stays nil for a name in lower case, because a balancer folds a name for each call.
	for n, c := range []byte(name) {
		if c >= 'A' && c <= 'Z' {
			if folded == nil {
				folded = []byte(name)
			}
			folded[n] += 'a' - 'A'
		}
	}
	return cmp.Or(string(folded), name)
}

func validateName(field, s string) error {
	switch {
	case s == "":
		return invalid(field, "must not be empty")
	case len(s) > MaxNameBytes:
		return tooLong(field, len(s), MaxNameBytes)
	case s[0] == '.':
		return invalid(field, "must not start with a dot: %q", s)
	}
	for _, r := range s {
		if !isAlphanumeric(r) && !strings.ContainsRune("._:-/", r) {
			return invalid(field, `must consist of A-Z a-z 0-9 . _ : - and /, without %q`, r)
		}
	}
	for segment := range strings.SplitSeq(s, "/") {
		if segment == "." || segment == ".." {
			return invalid(field, `must not contain %q between slashes: %q`, segment, s)
		}
	}
	return nil
}

// ValidateNames returns an [InvalidError] unless the name of a service and the ID of an instance
// are valid; see [ValidName].
func ValidateNames(service, id string) error {
	if err := validateName("service", service); err != nil {
		return err
	}
	return validateName("id", id)
}

// ValidateRegistrationID returns an [InvalidError] unless s is empty or a name of up to 64 bytes;
// see [ValidName].
func ValidateRegistrationID(s string) error {
	const field = "registration_id"
	switch {
	case s == "":
		return nil
	case len(s) > maxRegistrationIDBytes:
		return tooLong(field, len(s), maxRegistrationIDBytes)
	}
	return validateName(field, s)
}
