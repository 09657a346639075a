package storage

import (
	"context"
	"io/fs"
	"log/slog"
	"path/filepath"

	"ottla.dev/ottla/internal/sys/vfs"
)

// The files of a log directory have all records, and with them the passwords of connectors. With the usual umask, each
// local user could read them. So the directory itself is closed to other users, which covers every file below it,
// whichever release or program has written that file.

// otherUsers has the permission bits of the users who are neither the owner nor in the group.
const otherUsers fs.FileMode = 0o007

// newDirMode returns the mode of a new log directory. All users may belong to the process's own group, as they do to
// staff on macOS. The group therefore gets access only if the parent is set up for a group: it has the setgid bit, as a
// volume with Kubernetes' fsGroup has, or is itself closed to other users.
func newDirMode(fsys vfs.FS, path string) fs.FileMode {
	parent, err := fsys.Stat(filepath.Dir(path))
	if err == nil && (parent.Mode()&fs.ModeSetgid != 0 || parent.Mode()&otherUsers == 0) {
		return 0o750
	}
	return 0o700
}

// closeToOthers takes other users' access to a log directory away, and leaves the group's access. It must be called
// only after identify, because a typo in log.dirs must not change an unrelated directory.
//
// Only the owner may change the mode, so a failure does not stop the node.
func closeToOthers(c LogDirConfig) {
	info, err := c.FS.Stat(c.Path)
	if err != nil || info.Mode()&otherUsers == 0 {
		return
	}
	if err := c.FS.Chmod(c.Path, info.Mode()&^otherUsers); err != nil {
		level := slog.LevelWarn
		if info.Mode()&fs.ModeSetgid != 0 { // a volume with fsGroup belongs to root, and only its pod mounts it
			level = slog.LevelInfo
		}
		c.Log.Log(context.Background(), level, "cannot close the log directory to other local users; "+
			"run chmod o-rwx on it as its owner, or use a subdirectory", "log_dir", c.Path, "error", err)
	}
}
