package nodeadmin

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/store/datadir"
)

// Recover returns the command 'muster recover'.
func Recover(p *cli.Program) *cobra.Command {
	var dir string
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR",
		Short: "Rebuild a cluster from one node after a permanent loss of quorum",
		Long: `Form a new cluster from the data of one stopped node, which becomes its only voter. Acknowledged writes
that never reached this node will be lost, so use this command only if a majority of the voters is permanently gone.
If enough voters can be restarted, restart them instead and the cluster will recover.

Without --yes, the command only shows what it would do.`,
		Example: `  muster recover --data-dir /var/lib/muster
  muster recover --data-dir /var/lib/muster --yes`,
		Args: cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) (err error) {
			if dir == "" {
				return cli.Usagef("--data-dir is required; set it to the data directory of the node to recover")
			}
			if err := datadir.BecomeOwner(dir); err != nil {
				return err
			}
			log := slog.New(slog.NewTextHandler(p.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
			recovery, err := server.OpenRecovery(dir, log)
			if errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("no node data found in %s: %w", dir, err)
			}
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, recovery.Close()) }()
			if err := describeRecovery(p.Stdout, dir, recovery); err != nil {
				return err
			}
			if !yes {
				_, err := fmt.Fprintln(p.Stdout, "Nothing was changed. Run the command again with --yes to continue.")
				return err
			}
			clusterID, err := recovery.Recover()
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(p.Stdout, "Done. This node is now the only voter in new cluster %s. "+
				"Start it as usual.\n", clusterID)
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "data directory of the stopped node (required)")
	cmd.Flags().BoolVar(&yes, "yes", false, "perform the recovery instead of only describing it")
	return cli.LimitCommonFlags(cmd)
}

func describeRecovery(w io.Writer, dir string, recovery *server.Recovery) error {
	others := []string{}
	for _, s := range recovery.Others() {
		others = append(others, fmt.Sprintf("%s (%s)", s.Name, s.PeerAddr))
	}
	index, term := recovery.Last()
	name := cmp.Or(recovery.Node().Name, "unknown (the node was removed)")
	_, err := fmt.Fprintf(w, `Node in %s:
  name          %s
  Raft ID       %s
  cluster       %s
  last entry    index %d, term %d
  other nodes   %s

This node will become the only voter in a new cluster with a new ID. The new cluster keeps all of this node's data.

  Recover only one node. Choose the node whose last entry has the highest term. In a tie, choose the highest index.
  Acknowledged writes that never reached this node will be lost. Unacknowledged writes may take effect.
  The other nodes cannot join the new cluster with their old data. Empty their data directories,
  then restart them with --join set to this node's gossip address.
  The SDK and the CLI switch to the new cluster if one of their configured addresses points to it.
  Other clients must discard any index values that they received from the old cluster.
  They can recognize the new cluster by the ID in the Muster-Cluster response header.

`, dir, name, recovery.Node().RaftID, recovery.ClusterID(), index, term, cmp.Or(strings.Join(others, ", "), "none"))
	return err
}
