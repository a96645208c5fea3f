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

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/store/datadir"
)

// Recover returns the command 'muster recover'.
func Recover(p *cli.Program) *cobra.Command {
	var dir string
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR",
		Short: "Form a new cluster from one node after the quorum was lost permanently",
		Long: `Form a new cluster from the data of one stopped node, which becomes its only voter. Use this only if the
majority of the voters is lost permanently: acknowledged writes that have not reached this node are lost. If
enough voters can be restarted, restart them instead, and the cluster continues.

Without --yes, the command only shows what it would do.`,
		Example: `  muster recover --data-dir /var/lib/muster
  muster recover --data-dir /var/lib/muster --yes`,
		Args: cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) (err error) {
			if dir == "" {
				return cli.Usagef("--data-dir is missing: the directory of the node to recover")
			}
			if err := datadir.BecomeOwner(dir); err != nil {
				return err
			}
			log := slog.New(slog.NewTextHandler(p.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
			recovery, err := server.OpenRecovery(dir, log)
			if errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s has no data of a node: %w", dir, err)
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
			_, err = fmt.Fprintf(p.Stdout, "Done. The node is the only voter of the new cluster %s. "+
				"Start it as before.\n", clusterID)
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "directory of the stopped node (required)")
	cmd.Flags().BoolVar(&yes, "yes", false, "form the new cluster")
	return cli.LimitCommonFlags(cmd)
}

func describeRecovery(w io.Writer, dir string, recovery *server.Recovery) error {
	others := []string{}
	for _, s := range recovery.Others() {
		others = append(others, fmt.Sprintf("%s (%s)", s.Name, s.PeerAddr))
	}
	index, term := recovery.Last()
	name := cmp.Or(recovery.Node().Name, "unknown, because the node was removed")
	_, err := fmt.Fprintf(w, `Node in %s:
  name          %s
  Raft id       %s
  cluster       %s
  last entry    index %d, term %d
  other nodes   %s

This node becomes the only voter of a new cluster with a new id. The new cluster has all data of this node.

  Recover only one node: the one whose last entry has the highest term, or the highest index if the terms are equal.
  Acknowledged writes that have not reached this node are lost. Writes that were not acknowledged may appear.
  The other nodes can't join the new cluster with their old data. Empty their data directories,
  and start them again with --join and the gossip address of this node.
  The SDK and the command line switch to the new cluster, if one of their configured addresses leads to it.
  Other clients must forget the indexes of the old one: they recognize the new one by the header Muster-Cluster.

`, dir, name, recovery.Node().RaftID, recovery.ClusterID(), index, term, cmp.Or(strings.Join(others, ", "), "none"))
	return err
}
