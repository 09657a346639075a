package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A metadataMark is a file in which a controller records the location and progress of its metadata
// log. It is stored in every log directory, outside __cluster_metadata-0, so that startup can
// distinguish a missing or outdated metadata log from a new cluster. The offset may lag behind the
// log, but never exceeds its durable end.
type metadataMark struct {
	Version     int          `json:"version"`
	DirectoryID string       `json:"directoryId"` // ID of the log directory that holds this file
	Path        string       `json:"metadataLogDir"`
	EndOffset   model.Offset `json:"endOffset"`
	Epoch       model.Epoch  `json:"epoch"`
}

// history is the evidence of a controller's earlier runs that was found in the log directories.
type history struct {
	usedDir string       // a directory that has been part of a cluster, "" if none has
	mark    metadataMark // the newest record of the metadata log's progress; zero if there is none
}

// findMetadata locates the metadata log and checks the log directories for evidence of earlier
// runs. It changes nothing.
func (n *Node) findMetadata(context.Context) (err error) {
	s := n.cfg.Settings
	if n.metaDir, err = quorum.Locate(n.cfg.FS, s); err != nil {
		return err
	}
	if filepath.Clean(n.metaDir) != filepath.Clean(s.MetadataLogDir()) {
		n.log(nodeLogger).Info("the metadata log is not in the first directory of log.dirs; using its current location",
			"log_dir", n.metaDir)
	}
	for _, dir := range append(s.LogDirs(), s.MetadataLogDir()) {
		meta, err := format.PeekMeta(n.cfg.FS, dir)
		if err != nil || !s.IsController() {
			continue // reported when the directory is opened
		}
		var m metadataMark
		text, err := vfs.ReadFile(n.cfg.FS, filepath.Join(dir, format.MetadataMarkFile), 64<<10)
		marked := err == nil && json.Unmarshal(text, &m) == nil && m.DirectoryID == meta.DirectoryID.String()
		old := n.history.mark
		if marked && (m.Epoch > old.Epoch || m.Epoch == old.Epoch && m.EndOffset > old.EndOffset) {
			n.history.mark = m
		}
		if n.history.usedDir == "" && (marked || storage.WasUsed(n.cfg.FS, dir)) {
			n.history.usedDir = dir
		}
	}
	return nil
}

// checkMetadata fails the startup if the log directories have been used but the metadata log is
// empty or outdated, because their partitions would become strays. It changes nothing.
func (n *Node) checkMetadata(context.Context) error {
	if !n.cfg.Settings.IsController() || n.joins || n.migration != nil {
		return nil
	}
	state, err := quorum.HasState(n.cfg.FS, n.metaDir)
	if err != nil {
		return err
	}
	log, err := quorum.HasLog(n.cfg.FS, n.metaDir)
	if err != nil {
		return err
	}
	if !state && !log && n.history.usedDir != "" {
		return n.metadataMissing()
	}
	meta, err := format.PeekMeta(n.cfg.FS, n.metaDir)
	if err != nil || !state && !log || meta.NodeID != n.cfg.Settings.NodeID() {
		return nil // the directory is new, or the error is reported when it is opened
	}
	err = quorum.Verify(quorum.Config{
		FS:          n.cfg.FS,
		Dir:         n.metaDir,
		NodeID:      meta.NodeID,
		DirectoryID: meta.DirectoryID,
		Voters:      n.staticVoters(),
		Reached:     n.history.reached(),
		Codecs:      n.codecs,
	})
	if err != nil {
		return cmp.Or(storage.InUse(n.cfg.FS, n.metaDir), err) // files that another process is writing look corrupt
	}
	return nil
}

// reached returns the offset and epoch that the metadata log is known to have reached.
func (h *history) reached() quorum.SnapshotID {
	if h.usedDir == "" {
		return quorum.SnapshotID{}
	}
	return quorum.SnapshotID{End: max(h.mark.EndOffset, 1), Epoch: h.mark.Epoch}
}

func (n *Node) metadataMissing() error {
	where := ""
	if p := n.history.mark.Path; p != "" {
		where = " It was last in " + p + "."
	}
	return fmt.Errorf(
		"metadata log not found: %s has no %s-0, but %s has been used by cluster %s.%s Nothing was changed. "+
			"Mount the disk that has the log, add its directory to log.dirs or metadata.log.dir, "+
			"or restore it from a backup. To start a new cluster, use empty log directories",
		n.metaDir, model.MetadataTopic, n.history.usedDir, n.clusterID, where)
}

// markMetadata records the metadata log's location and offset in every usable log directory.
func (n *Node) markMetadata() {
	img := n.metadata().Image()
	if n.quorum == nil || img.Offset() < 0 {
		return
	}
	for _, f := range n.allLogDirs() {
		if f.Failed() != nil {
			continue
		}
		text, err := json.Marshal(metadataMark{
			DirectoryID: f.ID().String(),
			Path:        n.metaDir,
			EndOffset:   img.Offset() + 1,
			Epoch:       img.Epoch(),
		})
		if err == nil {
			err = vfs.WriteFileSync(n.cfg.FS, filepath.Join(f.Path(), format.MetadataMarkFile), text, 0o644)
		}
		if err != nil { // the previously recorded offset remains valid
			n.log(nodeLogger).Debug("cannot record the metadata log's offset", "log_dir", f.Path(), "error", err)
		}
	}
}

const (
	upkeepPause  = time.Second      // minimum time between two updates of the metadata mark files and ballast files
	ballastRetry = 10 * time.Second // retry interval while a disk has no space for its ballast
)

// upkeep updates each log directory's metadata mark file and ballast file (reserved disk space)
// after startup and whenever partitions change.
func (n *Node) upkeep(ctx context.Context) error {
	log := n.metadata()
	if log.Wait(ctx, 0) != nil {
		return nil
	}
	for img, changed, filled := log.Image(), true, false; ctx.Err() == nil; {
		if changed {
			n.markMetadata()
		}
		if changed || !filled {
			filled = n.fillBallast()
		}
		_ = retry.Sleep(ctx, upkeepPause)
		wait, cancel := context.WithCancel(ctx)
		retry := time.AfterFunc(ballastRetry, cancel)
		if filled {
			retry.Stop()
		}
		_ = log.Wait(wait, img.Offset()+1) // the loop checks ctx
		retry.Stop()
		cancel()
		for changed = false; img.Offset() < log.Image().Offset(); {
			next, delta, _ := log.Next(img, 0) // never fails
			img = next
			changed = changed || delta == nil || len(delta.Topics) > 0
		}
	}
	return nil
}

// fillBallast grows the ballast files and reports whether all have their target size.
func (n *Node) fillBallast() bool {
	filled := true
	for _, f := range n.allLogDirs() {
		if n.files > 0 && f.Failed() == nil { // a real file system, which other programs can fill
			filled = n.ballast.Fill(f.Path(), f.Count()) && filled
		}
	}
	return filled
}
