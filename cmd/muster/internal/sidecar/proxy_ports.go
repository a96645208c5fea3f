package sidecar

import (
	"context"
	"errors"
	"net"
	"regexp"
	"strconv"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/client/mesh/hostname"
	"github.com/musterhq/muster/registry"
)

// port is a listen address from a flag of the proxy.
type port struct {
	flag    string
	address string // host:port; empty if the port is turned off
	target  string // the service of a mapping, as in [proxy.Config]

	wantsFreePort bool // a mapping has the port 0
}

func (p port) open(ctx context.Context) (*net.TCPListener, error) {
	return ports.ListenTCP(ctx, p.address, p.flag)
}

// openMappings returns the targets of the mappings by their listeners.
func (f *ProxyFlags) openMappings(ctx context.Context, mappings []port) (map[*net.TCPListener]string, error) {
	targets := map[*net.TCPListener]string{}
	for _, mapping := range mappings {
		listener, err := mapping.open(ctx)
		if err != nil {
			return nil, err
		}
		targets[listener] = mapping.target
		if mapping.wantsFreePort {
			f.ChosenPorts[portVariable(mapping.target)] = listener.Addr().(*net.TCPAddr).Port
		}
	}
	return targets, nil
}

var invalidEnvNameChars = regexp.MustCompile(`[^A-Z0-9]`)

// portVariable returns POSTGRES_PORT for postgres, and PRIMARY_POSTGRES_PORT for
// primary.postgres.service.muster.
func portVariable(target string) string {
	name := strings.ToUpper(strings.TrimSuffix(target, ".service.muster"))
	return invalidEnvNameChars.ReplaceAllString(name, "_") + "_PORT"
}

// mappingFlag is a flag whose values have the form [HOST:]PORT=SERVICE.
type mappingFlag struct {
	name        string
	defaultHost string
	allowsZero  bool // as the port
	validate    func(target string) error
}

func (m mappingFlag) parse(values []string) ([]port, error) {
	var mappings []port
	for _, value := range values {
		address, target, _ := strings.Cut(value, "=")
		if !strings.Contains(address, ":") {
			address = net.JoinHostPort(m.defaultHost, address)
		}
		_, number := splitAddress(address)
		wantsFreePort := m.allowsZero && strings.HasSuffix(address, ":0")
		hasPort := number != 0 || wantsFreePort
		if !hasPort || !registry.ValidName(target) {
			const advice = "must be PORT=SERVICE or HOST:PORT=SERVICE, such as 8081=shop or 5432=postgres"
			return nil, cli.Usagef("invalid %s %q: %s", m.name, value, advice)
		}
		target = registry.FoldName(target)
		if err := m.validate(target); err != nil {
			return nil, cli.Usagef("invalid %s %q: %w", m.name, value, err)
		}
		mappings = append(mappings, port{flag: m.name, address: address, target: target, wantsFreePort: wantsFreePort})
	}
	return mappings, nil
}

// validateHostTarget accepts what names a service in the host of a URL.
func validateHostTarget(target string) error {
	if _, isService := hostname.Service(target); !isService || strings.Contains(target, ":") {
		return errors.New("service name must not contain dots or colons; to filter by tag, use TAG.NAME.service.muster")
	}
	return nil
}

// validateTCPTarget is like [validateHostTarget], but also accepts names with dots and colons.
func validateTCPTarget(target string) error {
	if _, service := hostname.Split(target); service != "" {
		return validateHostTarget(target)
	}
	return nil
}

// checkDistinct returns an error if a port is given twice.
func checkDistinct(all []port) error {
	for n, p := range all {
		for _, earlier := range all[:n] {
			if overlap(earlier.address, p.address) {
				return cli.Usagef("%s %s and %s %s use the same port; choose a different port for one of them",
					earlier.flag, earlier.address, p.flag, p.address)
			}
		}
	}
	return nil
}

// overlap reports whether a process can listen at only one of two addresses.
func overlap(a, b string) bool {
	hostA, portA := splitAddress(a)
	hostB, portB := splitAddress(b)
	if portA == 0 || portA != portB {
		return false
	}
	return hostA == hostB || isWildcard(hostA) || isWildcard(hostB)
}

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// splitAddress splits host:port. The number is 0 if the address is invalid.
func splitAddress(address string) (host string, number uint64) {
	host, text, _ := net.SplitHostPort(address)
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return host, 0
	}
	return host, number
}
