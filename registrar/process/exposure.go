package process

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/client/sockets"
	"github.com/musterhq/muster/registry"
)

// ErrExposed means that callers can reach the application without passing its forwarder, or that
// this can't be ruled out.
var ErrExposed = errors.New("callers can bypass mTLS and the access rules")

// ExposureCheck finds out whether an application behind a forwarder also listens on the network,
// where callers can bypass mutual TLS.
type ExposureCheck struct {
	Application netip.AddrPort // the loopback address to which the forwarder connects
	Forwarder   netip.AddrPort // the address of the instance, if the user has set an IP address
}

// Run returns an [ErrExposed] if the application listens on the network, or if the sockets are
// hidden from this process. As long as the forwarder admits plaintext callers anyway, it only
// records an exposure in the instance's metadata. It checks nothing on other systems than Linux.
func (c ExposureCheck) Run(i *registry.Instance, admitsPlain bool) error {
	if runtime.GOOS != "linux" {
		return nil
	}
	listening, err := sockets.ListeningAt(int(c.Application.Port()))
	if err != nil {
		return fmt.Errorf("cannot check whether %w: %w; in a systemd unit, "+
			"add AF_NETLINK to RestrictAddressFamilies, or remove ProcSubset", ErrExposed, err)
	}
	listening = slices.DeleteFunc(listening, func(s sockets.Socket) bool {
		return s.Network != "tcp" || s.Local == c.Forwarder
	})
	if len(listening) == 0 {
		return fmt.Errorf("the application is not listening on %s", c.Application)
	}

	own, _ := sockets.SplitOwn(listening)
	exposed := strings.Join(c.exposedAddresses(listening, own), " and ")
	if exposed == "" {
		return nil
	}
	if !admitsPlain {
		return fmt.Errorf("%w because the application is listening on %s; %s", ErrExposed, exposed, c.Advice())
	}
	i.Metadata = maps.Clone(i.Metadata)
	if i.Metadata == nil {
		i.Metadata = map[string]string{}
	}
	i.Metadata[api.ExposedKey] = exposed
	return nil
}

// exposedAddresses returns which of the sockets at the application's port are on the network and may
// belong to the application. own has those that this process or a descendant is known to hold.
func (c ExposureCheck) exposedAddresses(listening, own []sockets.Socket) (exposed []string) {
	// The application's files are not visible if it is no descendant, has switched its user or has
	// file capabilities. Then any of the sockets may be its own.
	seesApplication := slices.ContainsFunc(own, func(s sockets.Socket) bool { return s.Local == c.Application })
	for _, s := range listening {
		// An unrelated program can use the same port on a specific address. A wildcard socket would
		// conflict with the application's, so it must be the application's own.
		isOtherProgram := seesApplication && !s.Local.Addr().IsUnspecified() && !slices.Contains(own, s)
		if !s.Local.Addr().IsLoopback() && !isOtherProgram {
			exposed = append(exposed, s.Local.String())
		}
	}
	slices.Sort(exposed)
	return slices.Compact(exposed)
}

// Advice tells the user how to end an exposure.
func (c ExposureCheck) Advice() string {
	return fmt.Sprintf("bind it to %s only (in Express, use app.listen(port, '%[1]s'); "+
		"elsewhere, look for an option such as bind, host, listen_addresses or ListenStream)", c.Application.Addr())
}
