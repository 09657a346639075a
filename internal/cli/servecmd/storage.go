package servecmd

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// NewStorage returns `ottla storage`.
func NewStorage(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:   "storage",
		Short: "Format and inspect the log directories of a node",
		Long: "Formats and inspects the log directories of a node, like kafka-storage. A single node does not\n" +
			"need this: `ottla serve` formats empty directories automatically.",
	})
	cmd.AddCommand(newStorageFormat(h), newStorageInfo(h), newStorageRandom(h), newStorageRecover(h))
	return cmd
}

func newStorageRandom(h command.Host) *cobra.Command {
	return &cobra.Command{
		Use:   "random-uuid",
		Short: "Print a random UUID, for use as a cluster or directory ID",
		Args:  command.Arguments(0, 0),
		Run:   func(*cobra.Command, []string) { fmt.Fprintln(h.Out, model.RandomUUID(randomUint64)) },
	}
}

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

func newStorageFormat(h command.Host) *cobra.Command {
	var src SettingsSource
	var cluster string
	var ignore bool
	var begin quorumBootstrap
	cmd := &cobra.Command{
		Use:   "format",
		Short: "Format the empty log directories of a node",
		Long: "Formats the empty log directories of a node with the cluster ID, the node ID and a directory\nID. " +
			"A directory that contains files is never formatted.\n\n" +
			"If controller.quorum.voters is not set, choose how a controller bootstraps its quorum: as the\n" +
			"only voter (--standalone), as one of several voters with predefined directory IDs\n" +
			"(--initial-controllers, the same on each), or by joining later (--no-initial-controllers).\n\n" +
			"To create SCRAM users for nodes and clients before the first start, pass --add-scram on each\ninitial controller.",
		Example: `  ottla storage format --config server.properties --cluster-id $(ottla storage random-uuid)`,
		Args:    command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cluster == "" {
				return command.UsageErrorf("--cluster-id is required; generate one with `ottla storage random-uuid`")
			}
			s, err := StorageSettings(&src)
			if err != nil {
				return err
			}
			begin.settings = s
			if err := begin.check(); err != nil {
				return command.UsageError(err)
			}
			return formatLogDirs(h, &begin, model.ClusterID(cluster), ignore)
		},
	}
	src.envFlag(cmd)
	cmd.Flags().StringVarP(
		&src.File,
		"config", "c",
		"", "properties `file` of the node (default: the built-in configuration of 'ottla serve')",
	)
	cmd.Flags().StringVarP(&cluster, "cluster-id", "t", "", "`id` of the cluster")
	cmd.Flags().BoolVarP(&ignore, "ignore-formatted", "g", false, "skip directories that are already formatted")
	cmd.Flags().BoolVarP(&begin.standalone, "standalone", "s", false,
		"bootstrap a quorum with this controller as the only voter")
	cmd.Flags().BoolVarP(&begin.noInitial, "no-initial-controllers", "N", false,
		"join a quorum that other controllers bootstrap")
	cmd.Flags().StringVarP(
		&begin.initial,
		"initial-controllers", "I",
		"", "bootstrap a quorum with these voters: `id@host:port:directory,…`",
	)
	cmd.Flags().StringArrayVarP(&begin.scram, "add-scram", "S", nil,
		"initial SCRAM `credential`: SCRAM-SHA-512=[name=alice,password=secret] (may be repeated)")
	cmd.Flags().StringVarP(
		&begin.release,
		"release-version", "r",
		"", "Kafka `release` whose feature levels the cluster starts with, such as 4.0 or 3.9-IV0 (default: the newest)",
	)
	cmd.Flags().StringArrayVarP(&begin.features, "feature", "f", nil,
		"initial feature level, as `name=level`, overriding that of the release (may be repeated)")
	cmd.MarkFlagsMutuallyExclusive("standalone", "no-initial-controllers", "initial-controllers")
	return cmd
}

func formatLogDirs(h command.Host, begin *quorumBootstrap, id model.ClusterID, ignore bool) error {
	s := begin.settings
	for _, path := range LogDirPaths(s) {
		meta, err := format.PeekMeta(vfs.OS(), path)
		switch {
		case err == nil && !ignore:
			return fmt.Errorf(
				"%s is already formatted for cluster %s, so this command cannot add users or feature levels to it; "+
					"pass --ignore-formatted to skip it, or remove it to start over", path, meta.ClusterID)
		case err == nil && meta.ClusterID != id:
			return fmt.Errorf("%s belongs to cluster %s, not to %s", path, meta.ClusterID, id)
		case err == nil:
			fmt.Fprintf(h.Out, "%s: already formatted, skipped\n", path)
			continue
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
		f, err := storage.OpenLogDir(storage.LogDirConfig{
			FS: vfs.OS(), Path: path, ClusterID: id, NodeID: s.NodeID(),
			NewID: func() model.UUID { return begin.directory(path) }, Now: time.Now,
		})
		if err != nil {
			return err
		}
		if path == s.MetadataLogDir() {
			err = begin.write(f.ID())
		}
		if err := errors.Join(err, f.Close(-1)); err != nil {
			return err
		}
		fmt.Fprintf(h.Out, "%s: formatted, node %d of cluster %s, directory %s\n", path, s.NodeID(), id, f.ID())
	}
	return nil
}

func newStorageInfo(h command.Host) *cobra.Command {
	var src SettingsSource
	cmd := &cobra.Command{
		Use:   "info",
		Short: "Show the node, cluster and directory IDs of each log directory",
		Args:  command.Arguments(0, 0),
		RunE: func(*cobra.Command, []string) error {
			s, err := StorageSettings(&src)
			if err != nil {
				return err
			}
			bad := false
			for _, path := range LogDirPaths(s) {
				meta, err := format.PeekMeta(vfs.OS(), path)
				switch {
				case errors.Is(err, fs.ErrNotExist):
					fmt.Fprintf(h.Out, "%s: not formatted\n", path)
					bad = true
				case err != nil:
					return err
				default:
					fmt.Fprintf(h.Out, "%s: node %d of cluster %s, directory %s\n",
						path, meta.NodeID, meta.ClusterID, meta.DirectoryID)
				}
			}
			if bad {
				return errors.New(
					"some log directories are not formatted; run `ottla serve` for a single node, or `ottla storage format` otherwise")
			}
			return nil
		},
	}
	src.envFlag(cmd)
	cmd.Flags().StringVarP(
		&src.File,
		"config", "c",
		"", "properties `file` of the node (default: the built-in configuration of 'ottla serve')",
	)
	return cmd
}

// StorageSettings loads a node's configuration for a command that only uses its log directories.
func StorageSettings(src *SettingsSource) (*config.Config, error) {
	src.offline = true
	return src.Load(slog.New(slog.DiscardHandler))
}

// LogDirPaths returns log.dirs, preceded by metadata.log.dir if that is not among them.
func LogDirPaths(s *config.Config) []string {
	paths := s.LogDirs()
	for _, p := range paths {
		if p == s.MetadataLogDir() {
			return paths
		}
	}
	return append([]string{s.MetadataLogDir()}, paths...)
}
