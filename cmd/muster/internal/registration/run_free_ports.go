package registration

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
)

// chooseFreePorts replaces the port 0 in --port and in --forward. With free ports, two versions of
// an application can run on one machine with the same flags. The caller must call
// [runFlags.releasePorts], also after an error.
func (r *runFlags) chooseFreePorts(ctx context.Context, flags *pflag.FlagSet) (err error) {
	if flags.Changed("port") && r.instance.Port == 0 {
		if r.instance.Port, err = r.reservePort(ctx, "port"); err != nil {
			return err
		}
		if r.forward == "" {
			r.portForChild = r.instance.Port
		}
	}
	if host, isZero := strings.CutSuffix(r.forward, ":0"); isZero {
		if r.portForChild, err = r.reservePort(ctx, "forward"); err != nil {
			return err
		}
		r.forward = host + ":" + strconv.Itoa(r.portForChild)
	}
	if r.portForChild != 0 && len(r.command) == 0 {
		return cli.Usagef("port 0 can be used only when 'muster run' starts the application; " +
			"if the application is already running, specify its port")
	}
	return nil
}

// reservePort prefers the port that the same instance had before a restart. While the registry is
// down, callers could not learn another one.
func (r *runFlags) reservePort(ctx context.Context, flag string) (int, error) {
	key := strings.Join([]string{flag, r.service, r.instance.ID, r.metadata["version"]}, " ")
	port, release, err := ports.Reserve(ctx, key)
	if err != nil {
		return 0, err
	}
	r.reservations = append(r.reservations, release)
	return port, nil
}

func (r *runFlags) releasePorts() {
	for _, release := range r.reservations {
		release()
	}
}

// portVariables tell the child the ports that were chosen for it.
func (r *runFlags) portVariables() (variables []string) {
	if r.portForChild != 0 {
		variables = append(variables, fmt.Sprint("PORT=", r.portForChild))
	}
	for name, port := range r.proxy.ChosenPorts {
		variables = append(variables, fmt.Sprint(name, "=", port))
	}
	return variables
}
