package ports

import (
	"context"
	"net/http"
	"net/http/pprof"
	"runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/allowedhost"
	"github.com/musterhq/muster/server"
)

// WithPprof adds the setting --pprof-addr to a command, and returns the command. If it is set, the
// process serves Go's profiles while the command runs.
//
// Profiles have no authentication, show the stacks of the process and slow it down. So only
// loopback addresses are allowed, even with --insecure.
func WithPprof(cmd *cobra.Command, allowedHosts *[]string) *cobra.Command {
	var address string
	cli.AddSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		settings.StringVar(&address, "pprof-addr", "",
			"loopback address on which to serve pprof profiles, such as 127.0.0.1:6060 (default disabled)")
	})
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if address != "" && !server.IsLoopback(address) {
			return cli.Usagef("invalid --pprof-addr %q: must be a loopback address and port, such as 127.0.0.1:6060, "+
				"because pprof is unauthenticated; for remote access, use ssh -L or kubectl port-forward", address)
		}
		// 'muster server --check' must work while the node runs, and that node has the port.
		onlyCheck, _ := cmd.Flags().GetBool("check")
		if address != "" && !onlyCheck {
			stop, err := servePprof(cmd.Context(), address, *allowedHosts)
			if err != nil {
				return err
			}
			defer stop()
		}
		return run(cmd, args)
	}
	return cmd
}

// servePprof serves profiles until stop is called, even after ctx has ended: a process may hang
// while it stops.
func servePprof(ctx context.Context, address string, allowedHosts []string) (stop func(), err error) {
	listener, err := ListenTCP(ctx, address, "--pprof-addr")
	if err != nil {
		return nil, err
	}
	runtime.MemProfileRate = 512 << 10 // Go's default. The function main has turned it off.

	// The import of pprof adds its handlers to http.DefaultServeMux, which nothing serves. The
	// handler for the command line is left out here, because arguments can be secret.
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return ServeHTTP(ctx, listener, allowedhost.Handler(mux, allowedHosts)), nil
}
