package sidecar

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// UseCacheDirectory sets the cache file and the identity directory of a client, unless flags have set
// them, to places in the CacheDirectory of the systemd unit. With both, a service can start while the
// registry is down.
//
// The files are in a subdirectory with the name of the caller, because the application uses the same
// directory, and a unit can run several commands. A directory that is not writable is ignored, because the
// variable may have been inherited from the unit of another user.
func UseCacheDirectory(p *cli.Program, config *client.Config) {
	directories := filepath.SplitList(p.Getenv("CACHE_DIRECTORY"))
	needsIdentityDir := config.Identity != "" && config.IdentityDir == ""
	needsDefault := config.CacheFile == "" || needsIdentityDir
	if len(directories) == 0 || !needsDefault {
		return
	}
	own := filepath.Join(directories[0], "muster-"+config.Caller)
	if os.MkdirAll(own, 0o700) != nil || unix.Access(own, unix.W_OK) != nil {
		return
	}
	if config.CacheFile == "" {
		config.CacheFile = filepath.Join(own, "services")
	}
	if needsIdentityDir {
		config.IdentityDir = filepath.Join(own, "identity")
	}
}
