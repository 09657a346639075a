package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/tier/restore"
)

// findCluster determines the cluster ID. It is the one in the log directories, or a new one if they
// are all empty and there are no other controllers to agree with.
func (n *Node) findCluster(ctx context.Context) (err error) {
	s := n.cfg.Settings
	n.clusterID, err = n.findClusterID(ctx, n.metaDir, s.LogDirs())
	return err
}

// openLogDirs opens and locks log.dirs and metadata.log.dir.
//
// As in Kafka, a log directory on an unusable disk is skipped: the node runs with the others, and
// the partitions in it are offline. An operator error stops the start: a directory that is in use,
// belongs to another node or cluster, or is a copy of another one. So does an unusable metadata
// directory, because a node cannot run without its metadata log.
func (n *Node) openLogDirs(context.Context) (err error) {
	s := n.cfg.Settings
	paths := s.LogDirs()
	metaPath := n.metaDir
	n.failedDirs = make(chan *storage.LogDir, len(paths)+1)
	// Open the metadata directory first, so that a new cluster ID is stored there first.
	if n.meta, err = n.openLogDir(metaPath); err != nil {
		return fmt.Errorf("%s: %w", n.metadataKey(), err)
	}
	for _, path := range paths {
		f := n.meta
		if path != metaPath {
			if f, err = n.openLogDir(path); isOperatorError(err) || vfs.Shortage(err) {
				return fmt.Errorf("log.dirs: %w", err)
			} else if err != nil {
				n.log(nodeLogger).Error(
					"log directory is unusable; starting without it, and its partitions are offline",
					"log_dir", path, "error", err)
				n.offline = append(n.offline, broker.OfflineLogDir{Path: path, Err: err})
				continue
			}
		}
		n.logDirs = append(n.logDirs, f)
	}
	if len(n.logDirs) == 0 {
		return fmt.Errorf("log.dirs: no log directory is usable, and a broker needs at least one: %w", n.offline[0].Err)
	}
	return n.checkDuplicateIDs()
}

// metadataKey returns the name of the property that determines the metadata log's directory.
func (n *Node) metadataKey() string {
	if n.cfg.Settings.String(config.MetadataLogDir) != "" {
		return string(config.MetadataLogDir)
	}
	return string(config.LogDirs)
}

// isOperatorError reports whether err is a misconfiguration that an operator must fix, as opposed
// to a disk failure.
func isOperatorError(err error) bool {
	return errors.Is(err, storage.ErrLocked) || errors.Is(err, format.ErrForeign) || errors.Is(err, storage.ErrMismatch)
}

// checkDuplicateIDs returns an error if two log directories have the same directory ID, since the
// metadata could not distinguish them.
func (n *Node) checkDuplicateIDs() error {
	seen := map[model.UUID]string{}
	for _, f := range n.allLogDirs() {
		if other, ok := seen[f.ID()]; ok {
			return fmt.Errorf("log.dirs: duplicate directory.id: %s and %s both have %s in meta.properties, "+
				"so one is a copy of the other; remove one of them from log.dirs", other, f.Path(), f.ID())
		}
		seen[f.ID()] = f.Path()
	}
	return nil
}

// allLogDirs returns the open directories: log.dirs, and metadata.log.dir if it is separate.
func (n *Node) allLogDirs() []*storage.LogDir {
	if n.meta == nil || slices.Contains(n.logDirs, n.meta) {
		return n.logDirs
	}
	return append([]*storage.LogDir{n.meta}, n.logDirs...)
}

func (n *Node) openLogDir(path string) (*storage.LogDir, error) {
	var f *storage.LogDir
	opened := make(chan struct{}) // the directory may fail before it is assigned to f
	defer close(opened)
	f, err := storage.OpenLogDir(storage.LogDirConfig{
		FS:           n.cfg.FS,
		Path:         path,
		ClusterID:    n.clusterID,
		NodeID:       n.cfg.Settings.NodeID(),
		NewID:        newIDs(n.source()),
		Boot:         vfs.Boot(n.cfg.FS),
		Adopt:        func(m format.Meta) error { return n.adopt(path, m) },
		Scans:        int(n.cfg.Settings.Int(config.NumRecoveryThreadsPerDataDir)),
		Files:        n.shares.logs / max(1, len(n.cfg.Settings.LogDirs())),
		Reserve:      n.cfg.Settings.Long(config.OttlaLogDirReserveBytes),
		Journal:      n.journalConfig(path),
		Codecs:       n.codecs,
		Metrics:      n.metrics,
		Log:          n.log(storageLogger),
		Events:       n.events,
		Now:          n.clock.Latest,
		StallTimeout: millis(n.cfg.Settings.Int(config.OttlaLogDirStallTimeoutMs)),
		Probing:      n.probeMetadataDir,
		Failed: func(error) {
			go func() {
				<-opened
				n.failedDirs <- f // never blocks: the channel has capacity for all directories
			}()
		},
	})
	return f, err
}

// journalConfig returns the journal settings of a log directory. In memory a sync costs nothing, so
// a journal would only add a copy.
func (n *Node) journalConfig(path string) storage.JournalConfig {
	s := n.cfg.Settings
	if mode := s.String(config.OttlaLogJournalMode); mode == "off" || mode == "auto" && vfs.InMemory(n.cfg.FS, path) {
		return storage.JournalConfig{}
	}
	return storage.JournalConfig{
		Bytes:         s.Long(config.OttlaLogJournalBytes),
		MinPartitions: int(s.Int(config.OttlaLogJournalMinPartitions)),
		Tails:         &n.tails,
	}
}

// newIDs returns a generator of random UUIDs that is safe for concurrent use.
func newIDs(r *mathrand.Rand) func() model.UUID {
	var mu sync.Mutex
	return func() model.UUID {
		mu.Lock()
		defer mu.Unlock()
		return model.RandomUUID(r.Uint64)
	}
}

// watchLogDirs handles log directory failures until ctx ends. It returns an error if the node
// cannot continue.
func (n *Node) watchLogDirs(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case f := <-n.failedDirs:
			if f == n.meta {
				return n.metadataDirError(f.Failed())
			}
			n.broker.LogDirFailed(f)
			n.link.LogDirFailed()
			if !slices.ContainsFunc(n.logDirs, func(f *storage.LogDir) bool { return f.Failed() == nil }) {
				return fmt.Errorf(
					"all log directories have failed; repair a disk or remove it from log.dirs, then restart: %w",
					f.Failed())
			}
		}
	}
}

// metadataDirError adds an explanation to a failure of the metadata log's disk. It returns other
// errors unchanged.
func (n *Node) metadataDirError(err error) error {
	if !errors.Is(err, storage.ErrFailed) {
		return err
	}
	return fmt.Errorf(
		"the metadata log directory %s has failed, and the node cannot run without it; repair the disk and restart: %w",
		n.meta.Path(), err)
}

// adopt returns an error if a log directory written by Apache Kafka cannot be taken over. For a
// controller's metadata directory it examines the metadata log. Nothing has been modified yet, so
// Kafka can still open a directory that is rejected here.
func (n *Node) adopt(path string, m format.Meta) error {
	n.log(nodeLogger).Warn("log directory was written by Apache Kafka; taking it over", "log_dir", path)
	if n.migration != nil {
		return nil // the guest examines the metadata log
	}
	if path != n.metaDir || !n.cfg.Settings.IsController() {
		return nil // no metadata here, or only a copy that can be fetched from the controllers again
	}
	return quorum.Examine(n.cfg.FS, path, n.codecs, quorum.Voter{ID: m.NodeID, DirectoryID: m.DirectoryID})
}

// findClusterID reads the cluster ID from the log directories without modifying them. For a new
// node it gets the ID from the controllers or generates one.
func (n *Node) findClusterID(ctx context.Context, metaPath string, paths []string) (model.ClusterID, error) {
	var id model.ClusterID
	var from string
	empty := false // the metadata directory is empty
	for i, path := range append([]string{metaPath}, paths...) {
		meta, err := format.PeekMeta(n.cfg.FS, path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			empty = empty || i == 0
			continue
		case err != nil && path == metaPath:
			return id, fmt.Errorf("%s: %w", n.metadataKey(), err)
		case err != nil:
			continue // reported when the directory is opened
		case from != "" && meta.ClusterID != id:
			return id, fmt.Errorf(
				"log.dirs: cluster ID mismatch: %s belongs to cluster %s, but %s belongs to cluster %s; "+
					"use log directories of a single cluster", path, meta.ClusterID, from, id)
		}
		id = meta.ClusterID
		from = path
	}
	if !n.cfg.Settings.IsController() { // a broker fetches the metadata log from the controllers, and a new broker also the cluster ID
		if from == "" {
			return n.awaitClusterID(ctx, n.controllers())
		}
		return id, nil
	}
	if empty && from != "" {
		// With an empty metadata log, all partitions would become strays.
		return id, fmt.Errorf("%s: metadata directory %s is empty, but %s belongs to cluster %s: "+
			"is its disk mounted? A new metadata log cannot be used with existing partitions. "+
			"If the disk was replaced and other controllers have the metadata, "+
			"format the directory with `ottla storage format --ignore-formatted`", n.metadataKey(), metaPath, from, id)
	}
	if from == "" && !n.hasOtherVoters() {
		if servers := n.otherBootstrapServers(); len(servers) > 0 {
			return n.awaitClusterID(ctx, servers)
		}
		id = model.ClusterID(model.RandomUUID(n.rand.Uint64).String())
	}
	return id, nil
}

// awaitClusterID requests the cluster ID for a node with empty log directories.
func (n *Node) awaitClusterID(ctx context.Context, controllers []string) (model.ClusterID, error) {
	slow := time.AfterFunc(waitLogInterval, func() {
		n.log(nodeLogger).Warn("waiting for a controller that has a cluster, because the log directories are "+
			"empty; if a disk is not mounted, mount it, and check the controllers' logs", "controllers", controllers)
	})
	defer slow.Stop()
	return link.ClusterID(ctx, n.dialControllers(), controllers, quorumTimeouts(n.cfg.Settings))
}

// metadataInLogDirs reports whether the metadata log is in one of log.dirs.
func (n *Node) metadataInLogDirs() bool { return slices.Contains(n.logDirs, n.meta) }

// ClusterID returns the ID of the cluster that the node belongs to.
func (n *Node) ClusterID() model.ClusterID { return n.clusterID }

// openEvents loads the history of destructive events, and adds an unclean stop of the last run to it.
func (n *Node) openEvents(context.Context) error {
	file := destructive.File{
		FS:      n.cfg.FS,
		Dir:     n.metaDir,
		Cluster: n.clusterID.String(),
		Usable: func() error {
			if n.meta.Full() {
				return storage.ErrFull
			}
			return n.meta.Failed()
		},
	}
	file.CleanStop, file.Rebooted = n.meta.LastStop()
	n.events.Open(file)
	for _, dir := range n.logDirs {
		if dir != n.meta {
			n.events.Absorb(destructive.File{FS: dir.Watched(n.cfg.FS), Dir: dir.Path(), Cluster: file.Cluster})
		}
	}
	return nil
}

// checkRestore fails the startup if `ottla restore` has not finished with the directories.
func (n *Node) checkRestore(context.Context) error {
	return restore.CheckComplete(n.cfg.FS, n.cfg.Settings)
}
