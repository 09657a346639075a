package node

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/retry"
)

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
	if s.IsController() {
		n.earlierRuns = quorum.FindEarlierRuns(n.cfg.FS, append(s.LogDirs(), s.MetadataLogDir()))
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
	if !state && !log && n.earlierRuns.UsedDir != "" {
		return n.earlierRuns.MissingLogError(n.metaDir, n.clusterID)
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
		Reached:     n.earlierRuns.Reached(),
		Codecs:      n.codecs,
	})
	if err != nil {
		return cmp.Or(storage.InUse(n.cfg.FS, n.metaDir), err) // files that another process is writing look corrupt
	}
	return nil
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
		if err := quorum.WriteMark(n.cfg.FS, f, n.metaDir, img); err != nil { // the previous mark remains valid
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
