package quorum

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A mark is a file in which a controller records the location and progress of its metadata
// log. It is stored in every log directory, outside __cluster_metadata-0, so that startup can
// distinguish a missing or outdated metadata log from a new cluster. The offset may lag behind the
// log, but never exceeds its durable end.
type mark struct {
	Version     int          `json:"version"`
	DirectoryID string       `json:"directoryId"` // ID of the log directory that holds this file
	Path        string       `json:"metadataLogDir"`
	EndOffset   model.Offset `json:"endOffset"`
	Epoch       model.Epoch  `json:"epoch"`
}

// EarlierRuns is the evidence of a controller's earlier runs that its log directories hold.
type EarlierRuns struct {
	UsedDir string // a directory that has been part of a cluster, "" if none has
	newest  mark   // the newest record of the metadata log's progress; zero if there is none
}

// FindEarlierRuns reads the marks in a controller's directories. It changes nothing.
func FindEarlierRuns(fsys vfs.FS, dirs []string) (runs EarlierRuns) {
	const maxMarkFile = 64 << 10
	for _, dir := range dirs {
		meta, err := format.PeekMeta(fsys, dir)
		if err != nil {
			continue // reported when the directory is opened
		}
		var m mark
		text, err := vfs.ReadFile(fsys, filepath.Join(dir, format.MetadataMarkFile), maxMarkFile)
		marked := err == nil && json.Unmarshal(text, &m) == nil && m.DirectoryID == meta.DirectoryID.String()
		old := runs.newest
		if marked && (m.Epoch > old.Epoch || m.Epoch == old.Epoch && m.EndOffset > old.EndOffset) {
			runs.newest = m
		}
		if runs.UsedDir == "" && (marked || storage.WasUsed(fsys, dir)) {
			runs.UsedDir = dir
		}
	}
	return runs
}

// Reached returns the offset and epoch that the metadata log is known to have reached.
func (r EarlierRuns) Reached() SnapshotID {
	if r.UsedDir == "" {
		return SnapshotID{}
	}
	return SnapshotID{End: max(r.newest.EndOffset, 1), Epoch: r.newest.Epoch}
}

// MissingLogError returns the error of a start that finds no metadata log in metaDir, although the node has run before.
func (r EarlierRuns) MissingLogError(metaDir string, cluster model.ClusterID) error {
	where := ""
	if p := r.newest.Path; p != "" {
		where = " It was last in " + p + "."
	}
	return fmt.Errorf(
		"metadata log not found: %s has no %s-0, but %s has been used by cluster %s.%s Nothing was changed. "+
			"Mount the disk that has the log, add its directory to log.dirs or metadata.log.dir, "+
			"or restore it from a backup. To start a new cluster, use empty log directories",
		metaDir, model.MetadataTopic, r.UsedDir, cluster, where)
}

// WriteMark records in a log directory that the metadata log is in metaDir, and has reached img.
func WriteMark(fsys vfs.FS, dir *storage.LogDir, metaDir string, img *image.Image) error {
	text, err := json.Marshal(mark{
		DirectoryID: dir.ID().String(),
		Path:        metaDir,
		EndOffset:   img.Offset() + 1,
		Epoch:       img.Epoch(),
	})
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(fsys, filepath.Join(dir.Path(), format.MetadataMarkFile), text, 0o644)
}
