package storage

import (
	"fmt"
	"os"

	"ottla.dev/ottla/internal/sys/vfs"
)

// After a failed fsync the kernel marks the unsynced pages clean: reads still return them, but no
// later sync writes them. A process restarted on the repaired disk without a reboot would read
// records that exist only in the page cache, and consider them durable after a successful sync. The
// next power failure would lose them and everything written after them.
//
// A failure therefore creates suspectFile, an empty marker file. It need not be durable, because a
// power failure also clears the page cache. If startup finds the marker, recovery rewrites every
// batch that it scans before syncing. The next clean shutdown, when all logs are known to be on
// disk, removes the marker.

// suspectFile is the name of the disk failure marker in a log directory.
const suspectFile = ".ottla_disk_failed"

// writeFailureMarker creates the disk failure marker file, if the disk still allows it.
func (s *Syncer) writeFailureMarker() {
	if s.mark == "" {
		return
	}
	if f, err := s.fs.OpenFile(s.mark, os.O_CREATE|os.O_WRONLY, 0o644); err == nil {
		_ = f.Close()
	}
}

// ClearFailure removes the disk failure marker left by an earlier process. Call it after all logs
// have been synced and closed cleanly, and before Close.
func (s *Syncer) ClearFailure() error {
	if !s.suspect || s.Failed() != nil {
		return nil
	}
	if err := vfs.RemoveIfExists(s.fs, s.mark); err != nil {
		return fmt.Errorf("log directory %s: %w", s.path, err)
	}
	return nil
}

// Suspect reports whether the disk failed in an earlier process, in which case reads may return
// data that is only in the page cache.
func (s *Syncer) Suspect() bool { return s.suspect }
