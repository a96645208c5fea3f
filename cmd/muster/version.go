package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

// releaseVersion replaces the version that Go derives from the repository.
// GoReleaser and the Dockerfile set it with the linker.
var releaseVersion string

// build describes how this binary was built.
type build struct {
	Version  string `json:"version"`
	Revision string `json:"revision,omitempty"` // empty if built outside of a repository, or by `make build`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func currentBuild() build {
	b := build{Version: "(devel)", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	b.Version = cmp.Or(releaseVersion, info.Main.Version, b.Version)
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Revision = s.Value
		}
	}
	return b
}

func (b build) String() string {
	if b.Revision == "" {
		return fmt.Sprintf("muster %s (%s, %s)", b.Version, b.Go, b.Platform)
	}
	return fmt.Sprintf("muster %s (%s, %s, %s)", b.Version, b.Revision, b.Go, b.Platform)
}

func versionCommand(p *cli.Program) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Args:  cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			b := currentBuild()
			return p.Print(b, b.String()+"\n")
		},
	}
}
