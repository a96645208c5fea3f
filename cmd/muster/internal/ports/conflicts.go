package ports

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"syscall"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/client/sockets"
)

// Address is an address that this process will listen on.
type Address struct {
	Address  string   // "" if the port is turned off
	Flag     string   // that sets the address
	Networks []string // tcp, udp
}

// CheckFree returns a helpful error for the first address that a node can't listen on.
func CheckFree(ctx context.Context, addresses ...Address) error {
	for _, a := range addresses {
		if a.Address == "" {
			continue
		}
		for _, network := range a.Networks {
			if err := tryListen(ctx, network, a.Address); err != nil {
				return a.Explain(err)
			}
		}
	}
	return nil
}

// CheckLocal is like [CheckFree], for a node that may be running and using its ports. It returns an
// error if an address belongs to another machine, or is given twice.
func CheckLocal(ctx context.Context, addresses []Address) error {
	flags := map[string]string{}
	for _, a := range addresses {
		if a.Address == "" {
			continue
		}
		host, port, _ := net.SplitHostPort(a.Address)
		if other := flags[a.Address]; other != "" && port != "0" {
			return cli.Usagef("%s and %s are both set to %s; choose a different port for one of them",
				other, a.Flag, a.Address)
		}
		flags[a.Address] = a.Flag
		if err := tryListen(ctx, "udp", net.JoinHostPort(host, "0")); err != nil {
			return a.Explain(err)
		}
	}
	return nil
}

func tryListen(ctx context.Context, network, address string) error {
	var config net.ListenConfig
	var listener io.Closer
	var err error
	if network == "udp" {
		listener, err = config.ListenPacket(ctx, network, address)
	} else {
		listener, err = config.Listen(ctx, network, address)
	}
	if err != nil {
		return err
	}
	return listener.Close()
}

// Explain turns an error from listening on the address into one that says what to do.
func (a Address) Explain(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s is already listening on %s; stop it, or choose another port with %s",
			portOwner(a.Address), a.Address, a.Flag)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s is not an address of this machine; set a local address with %s", a.Address, a.Flag)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("cannot listen on %s: permission denied; choose a port above 1023 with %s",
			a.Address, a.Flag)
	default:
		return fmt.Errorf("%s: %w", a.Flag, err)
	}
}

// portOwner returns the name and pid of the process that uses the port of an address, or "another
// process" if it is unknown. Only root can find the processes of other users, and those of Muster.
func portOwner(address string) string {
	_, port, _ := net.SplitHostPort(address)
	number, _ := strconv.Atoi(port)
	listening, _ := sockets.ListeningAt(number)
	if name, pid, ok := sockets.Holder(listening); ok {
		return fmt.Sprintf("%s (pid %d)", name, pid)
	}
	return "another process"
}
