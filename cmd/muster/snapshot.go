package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/store/datadir"
)

func (p *program) snapshot() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save, restore and inspect snapshots of the registry",
		Args:  cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("the subcommand is missing: save, restore, inspect or verify")
			}
			return usagef("unknown subcommand %q: use save, restore, inspect or verify", args[0])
		},
	}
	cmd.AddCommand(p.snapshotSave(), p.snapshotRestore(), p.snapshotInspect(), p.snapshotVerify())
	return cmd
}

func (p *program) snapshotSave() *cobra.Command {
	return &cobra.Command{
		Use:   "save FILE",
		Short: "Save the state of the registry to a file",
		Long: `Save the state of the registry to a file, or write it to standard output if FILE is -.

The snapshot includes every write that was acknowledged before. It is verified during the download, and FILE is only replaced
by a complete snapshot. --timeout limits how long the node may send nothing.`,
		Example: `  muster snapshot save backup.snapshot
  muster snapshot save - | ssh backup-host 'cat > backup.snapshot'`,
		Args: exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.transferSnapshot(args[0], api.CurlSaveSnapshot, func(c *api.Client) error {
				return p.saveSnapshot(cmd, c, args[0])
			})
		},
	}
}

// transferSnapshot calls transfer with a client. With --curl, it prints the command instead.
func (p *program) transferSnapshot(
	path string, curl func(*api.Client, string) string, transfer func(*api.Client) error,
) error {
	client, err := p.connection.client()
	if err != nil {
		return err
	}
	defer client.Close()
	if p.connection.curl {
		_, err := fmt.Fprintln(p.stdout, curl(client, path))
		return err
	}
	return transfer(client)
}

func (p *program) saveSnapshot(cmd *cobra.Command, client *api.Client, path string) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return usagef("%s is a directory; add the name of a file", path)
	}
	return api.SaveSnapshot(cmd.Context(), client, p.connection.timeout, func(snapshot io.Reader) error {
		var summary fsm.Summary
		var err error
		if path == "-" {
			if summary, err = fsm.Inspect(io.TeeReader(snapshot, p.stdout)); err == nil {
				_, err = fmt.Fprintf(p.stderr, "saved %s\n", describeSnapshot(summary))
			}
		} else if summary, err = writeSnapshotFile(path, snapshot); err == nil {
			return p.print(summary, fmt.Sprintf("saved %s to %s\n", describeSnapshot(summary), path))
		}
		if err != nil {
			return fmt.Errorf("save the snapshot to %s: %w", path, err)
		}
		return nil
	})
}

// writeSnapshotFile writes a snapshot to a temporary file, and renames it after the snapshot was verified.
func writeSnapshotFile(path string, snapshot io.Reader) (fsm.Summary, error) {
	temporary := path + ".part"
	file, err := os.OpenFile(temporary, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return fsm.Summary{}, err
	}
	summary, err := fsm.Inspect(io.TeeReader(snapshot, file))
	if err == nil {
		err = file.Sync()
	}
	err = errors.Join(err, file.Close())
	if err == nil {
		err = os.Rename(temporary, path)
	}
	if err != nil {
		return fsm.Summary{}, errors.Join(err, os.Remove(temporary))
	}
	return summary, datadir.Sync(filepath.Dir(path))
}

func (p *program) snapshotRestore() *cobra.Command {
	return &cobra.Command{
		Use:   "restore FILE",
		Short: "Replace the state of the registry with a snapshot",
		Long: `Replace the state of the registry with a snapshot, which can also come from another cluster.

All nodes change to the new state at the same index, and watches receive the difference. The command does not ask for
confirmation and can't be undone, so save a snapshot first. The file is verified before anything is sent. --timeout limits
how long the upload may make no progress.`,
		Example: `  muster snapshot save before.snapshot
  muster snapshot restore backup.snapshot`,
		Args: exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.transferSnapshot(args[0], api.CurlRestoreSnapshot, func(c *api.Client) error {
				return p.restoreSnapshot(cmd, c, args[0])
			})
		},
	}
}

func (p *program) restoreSnapshot(cmd *cobra.Command, client *api.Client, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	summary, err := fsm.Inspect(file)
	if err != nil {
		return fmt.Errorf("%s is not a valid snapshot, nothing was changed: %w", path, err)
	}
	response, err := api.RestoreSnapshot(cmd.Context(), client, p.connection.timeout, file, summary.Bytes)
	if err != nil {
		return err
	}
	r := response.Body
	return p.print(r, fmt.Sprintf("restored %s of %s from %s (index %d)\n",
		countOf(r.Instances, "instance"), countOf(r.Services, "service"), path, r.Index))
}

func (p *program) snapshotInspect() *cobra.Command {
	return &cobra.Command{
		Use:     "inspect FILE",
		Short:   "Show the content of a snapshot file",
		Example: `  muster snapshot inspect backup.snapshot -o json`,
		Args:    exactArgs("FILE"),
		PreRunE: p.refuseCurl,
		RunE: func(_ *cobra.Command, args []string) error {
			summary, err := inspectSnapshotFile(args[0])
			if err != nil {
				return err
			}
			return p.print(summary, showSummary(summary))
		},
	}
}

func (p *program) snapshotVerify() *cobra.Command {
	return &cobra.Command{
		Use:     "verify FILE",
		Short:   "Verify the checksums of a snapshot file",
		Long:    `Verify the checksums of a snapshot file. If the file is damaged or incomplete, the exit status is 1.`,
		Example: `  muster snapshot verify backup.snapshot && rm older.snapshot`,
		Args:    exactArgs("FILE"),
		PreRunE: p.refuseCurl,
		RunE: func(_ *cobra.Command, args []string) error {
			summary, err := inspectSnapshotFile(args[0])
			if err != nil {
				return err
			}
			return p.print(summary, args[0]+" is valid: "+describeSnapshot(summary)+"\n")
		},
	}
}

// refuseCurl returns an error if --curl is set for a command that sends no request.
func (p *program) refuseCurl(cmd *cobra.Command, _ []string) error {
	if p.connection.curl {
		return usagef("--curl has no effect on '%s', which sends no request", cmd.CommandPath())
	}
	return nil
}

func inspectSnapshotFile(path string) (fsm.Summary, error) {
	file, err := os.Open(path)
	if err != nil {
		return fsm.Summary{}, err
	}
	defer func() { _ = file.Close() }()
	summary, err := fsm.Inspect(file)
	if err != nil {
		err = fmt.Errorf("%s is not a valid snapshot: %w", path, err)
	}
	return summary, err
}

func describeSnapshot(s fsm.Summary) string {
	return fmt.Sprintf("%s of %s at index %d of cluster %s, %s",
		countOf(s.Instances, "instance"), countOf(len(s.Services), "service"), s.Index, s.ClusterID,
		humanize.IBytes(uint64(s.Bytes)))
}

func showSummary(s fsm.Summary) string {
	var text strings.Builder
	for _, line := range [][2]string{
		{"format", strconv.Itoa(s.Format)},
		{"cluster", s.ClusterID},
		{"index", strconv.FormatUint(s.Index, 10)},
		{"term", strconv.FormatUint(s.Term, 10)},
		{"instances", strconv.Itoa(s.Instances)},
		{"services", strconv.Itoa(len(s.Services))},
		{"size", humanize.IBytes(uint64(s.Bytes))},
		{"state hash", s.StateHash},
		{"SHA-256", s.SHA256.String()},
	} {
		fmt.Fprintf(&text, "%-11s %s\n", line[0], line[1])
	}
	if len(s.Services) == 0 {
		return text.String()
	}
	var rows [][]string
	for _, service := range s.Services {
		rows = append(rows, []string{service.Name, strconv.Itoa(service.Instances), strconv.FormatUint(service.Index, 10)})
	}
	return text.String() + "\n" + table([]string{"SERVICE", "INSTANCES", "INDEX"}, rows)
}
