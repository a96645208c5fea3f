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
	"github.com/musterhq/muster/internal/sockets"
	"github.com/musterhq/muster/registry"
)

// ErrExposed means that callers can reach the application without passing its forwarder.
var ErrExposed = errors.New("callers can bypass mTLS and the access rules")

// ExposureCheck finds out whether an application behind a forwarder also listens on the network,
// where callers can bypass mutual TLS.
type ExposureCheck struct {
	Application netip.AddrPort // the loopback address to which the forwarder connects
	Forwarder   netip.AddrPort // the address of the instance, if the user has set an IP address
	IsChild     bool           // the application is a descendant of this process
	WatchPort   bool           // see [Config.WatchPort]
}

// Run returns an [ErrExposed] if the application listens on the network. As long as the forwarder
// admits plaintext callers anyway, it only records the exposure in the instance's metadata.
func (c ExposureCheck) Run(i *registry.Instance, admitsPlain bool) error {
	listening := sockets.ListeningAt(int(c.Application.Port()))
	// Without WatchPort, nothing else waits for the child to listen, and this check would pass
	// before there is a socket to examine. Sockets are visible only on Linux.
	isStarting := len(listening) == 0 && c.IsChild
	if isStarting && !c.WatchPort && runtime.GOOS == "linux" {
		return fmt.Errorf("the application is not listening on %s", c.Application)
	}

	isHarmless := func(s sockets.Socket) bool { return s.Network != "tcp" || s.Local.Addr().IsLoopback() }
	onNetwork := slices.DeleteFunc(listening, isHarmless)
	own, _ := sockets.SplitOwn(onNetwork)
	exposed := strings.Join(c.exposedAddresses(onNetwork, own), " and ")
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

// exposedAddresses returns which of the network sockets at its port belong to the application. own
// has those that this process or a descendant holds.
func (c ExposureCheck) exposedAddresses(onNetwork, own []sockets.Socket) (exposed []string) {
	for _, s := range onNetwork {
		// An unrelated program can use the same port on a specific address. A wildcard socket would
		// conflict with the application's, so it must be the application's own.
		isOtherProgram := c.IsChild && !s.Local.Addr().IsUnspecified() && !slices.Contains(own, s)
		if s.Local != c.Forwarder && !isOtherProgram {
			exposed = append(exposed, s.Local.String())
		}
	}
	slices.Sort(exposed)
	return slices.Compact(exposed)
}

// Advice tells the user how to end an exposure.
func (c ExposureCheck) Advice() string {
	return fmt.Sprintf("bind it to %s only (in Express, use app.listen(port, '%[1]s'); "+
		"in other servers, look for an option such as bind, host or listen_addresses)", c.Application.Addr())
}
