package servecmd

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/vfs"
)

func newStorageRecover(h command.Host) *cobra.Command {
	var src SettingsSource
	var accept, rejoins, execute bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Rebuild the quorum from one controller, or choose between two histories of the metadata",
		Long: `Makes one surviving controller the only voter of its quorum, after a majority of the
controllers has permanently lost its disks. Stop this node first. Metadata that only the lost
controllers had is lost, so choose the survivor whose last Raft entry has the highest term,
and among those the highest index. Without --accept-loss the command only prints the term and
index, and changes nothing.

Never start the lost controllers with their old directories: they could form a majority of the
old quorum and cause a split brain. Empty the metadata.log.dir of each one before it
returns; it then joins as a new controller.

The command also lets a single controller with unrepairable metadata continue with the intact
part. Partitions that are missing from that part get the suffix -stray at the next start.

With --rejoin, a node of any role gives up its own metadata instead, and fetches that of the
other controllers at its next start. Its metadata is moved to the quarantine directory, and
its partitions stay. Use it when a node stops because the metadata has two histories:

  To keep the history that serves, run it on each node that has stopped.
  To keep the history of a controller that has stopped, stop all controllers of the other
  history, run it on each of them and on their brokers, and then start all nodes.
  To keep a history that only brokers have, replace one controller's __cluster_metadata-0
  with a copy of such a broker's, and run --accept-loss there and --rejoin on the others.`,
		Example: `  ottla storage recover --config server.properties
  ottla storage recover --config server.properties --accept-loss
  ottla storage recover --config server.properties --rejoin
  ottla storage recover --config server.properties --rejoin --execute`,
		Args: command.Arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			s, err := StorageSettings(&src)
			if err != nil {
				return err
			}
			if rejoins {
				return rejoin(h, s, execute)
			}
			if execute {
				return errors.New("--execute needs --rejoin")
			}
			return recoverQuorum(h, s, accept)
		},
	}
	src.envFlag(cmd)
	cmd.Flags().StringVarP(&src.File, "config", "c",
		"", "`file` with the node's properties (default: the defaults of ottla serve)")
	cmd.Flags().BoolVar(&accept, "accept-loss", false,
		"perform the recovery, accepting the loss of metadata that only the other controllers had")
	cmd.Flags().BoolVar(&rejoins, "rejoin", false, "give up this node's metadata in favor of the other controllers'")
	cmd.Flags().BoolVar(&execute, "execute", false, "with --rejoin, make the change instead of a preview")
	cmd.MarkFlagsMutuallyExclusive("accept-loss", "rejoin")
	return cmd
}

func recoverQuorum(h command.Host, s *config.Config, accept bool) error {
	if !s.IsController() {
		return errors.New("this node is not a controller: process.roles does not include controller")
	}
	r, err := quorum.AcceptLoss(vfs.OS(), s, accept)
	if err != nil {
		return err
	}
	fmt.Fprintf(h.Out, "node %d of cluster %s: last entry %d of term %d, metadata up to offset %d\n",
		r.Node, r.Cluster, r.Entry, r.Term, r.End)
	for _, v := range r.Voters {
		fmt.Fprintf(h.Out, "  voter %d at %s, directory %s\n", v.ID, v.Address(), v.DirectoryID)
	}
	if !accept {
		return errors.New("nothing was changed; compare the last entries of all survivors, " +
			"and run with --accept-loss on the most up-to-date one")
	}
	fmt.Fprintf(h.Out, "this node is now the only voter, starting at epoch %d\n"+
		"NEVER start the other voters with their old directories: empty their metadata.log.dir first\n", r.Epoch)
	return nil
}

// rejoin implements `storage recover --rejoin`.
func rejoin(h command.Host, s *config.Config, execute bool) error {
	old, err := quorum.Rejoin(vfs.OS(), s, time.Now(), execute)
	if err != nil {
		return err
	}
	fmt.Fprintf(h.Out, "node %d: metadata up to offset %d in epoch %d\n",
		s.NodeID(), old.Image.Offset()+1, old.Image.Epoch())
	for topic := range old.Image.Topics() {
		fmt.Fprintf(h.Out, "  topic %s, ID %s\n", topic.Name, topic.ID)
	}
	if !execute {
		return errors.New("nothing was changed; add --execute to give up this metadata, " +
			"after which the topics that the other history lacks remain only as -stray directories, " +
			"and the records that it lacks in the other topics are set aside for 7 days")
	}
	fmt.Fprintf(h.Out, "moved the metadata to %s; start the node to fetch the other controllers' metadata\n", old.Dir)
	return nil
}
