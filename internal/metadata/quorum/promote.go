package quorum

import (
	"errors"
	"io/fs"

	"ottla.dev/ottla/internal/sys/vfs"
)

// droppedDirName is where DropCopy moves a metadata log before it deletes the files. Log directories ignore hidden names.
const droppedDirName = ".dropped-metadata"

// DropCopy prepares the directory of a broker that has become a controller, and is about to join a running quorum. A
// new member must start with an empty log, so DropCopy deletes the copy that the broker's Replica has fetched, and
// reports whether there was one. It leaves the log of a controller and any log of Apache Kafka, which may be the only
// copy. The caller must have locked metaDir.
func DropCopy(fsys vfs.FS, metaDir string) (dropped bool, _ error) {
	dir := join(metaDir, metadataDirName)
	trash := join(metaDir, droppedDirName)
	if err := fsys.RemoveAll(trash); err != nil { // left by a crash
		return false, err
	}
	for _, name := range []string{stateName, raftDirName, kafkaStateName} {
		if _, err := fsys.Stat(join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	if has, err := HasLog(fsys, metaDir); err != nil || !has {
		return false, err
	}
	// The rename keeps a crash from leaving half of the log.
	if err := fsys.Rename(dir, trash); err != nil {
		return false, err
	}
	if err := fsys.SyncDir(metaDir); err != nil {
		return false, err
	}
	return true, fsys.RemoveAll(trash)
}
