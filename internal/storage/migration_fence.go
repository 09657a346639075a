package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file supports the migration of a log directory from Apache Kafka to Ottla and back (`ottla migrate`).
//
// Both programs use the same files. If a service manager restarted the old Kafka broker after Ottla had taken over,
// Kafka would open the logs without regard to Ottla's write-ahead journal or its lists of lost offsets. SetFence
// prevents that by writing a version to meta.properties that Kafka cannot parse. On the way back, CheckDisown verifies
// that the segments alone have every record, and Disown removes Ottla's own files.

// SetFence sets or clears format.Meta.Fenced in a log directory. A process that has the directory open
// is not affected, so the caller needs no lock.
func SetFence(fsys vfs.FS, path string, fenced bool, now time.Time) error {
	m, err := format.PeekMeta(fsys, path)
	if err != nil || m.Fenced == fenced {
		return err
	}
	m.Fenced = fenced
	return vfs.WriteFileSync(fsys, filepath.Join(path, format.MetaName), format.AppendMeta(nil, m, now), 0o644)
}

// Adopted reports whether Ottla has opened a log directory, and not disowned it since.
func Adopted(fsys vfs.FS, path string) bool {
	_, err := fsys.Stat(filepath.Join(path, format.MarkerName))
	return err == nil
}

// CheckMessageFormats returns an error if a partition in a log directory of Apache Kafka has a message
// format that Ottla cannot read. It changes nothing, and Kafka may be running.
func CheckMessageFormats(fsys vfs.FS, path string) error {
	entries, err := fsys.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if _, ok := format.ParsePartition(e.Name()); !ok || !e.IsDir() {
			continue
		}
		// Other errors are expected: Kafka deletes segments while they are being listed.
		if err := checkFormats(fsys, filepath.Join(path, e.Name())); errors.Is(err, ErrOldFormat) {
			return err
		}
	}
	return nil
}

// CheckDisown returns an error if Apache Kafka would miss records in a log directory: its journal has
// not been replayed, or a partition has lost offsets, which Kafka would skip silently.
func CheckDisown(fsys vfs.FS, path string) error {
	entries, err := fsys.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := filepath.Join(path, e.Name())
		if format.KindOf(name) == format.JournalFile {
			return fmt.Errorf("%s has not been replayed; if it is quarantined, move it out of the directory", name)
		}
		if _, ok := format.ParsePartition(e.Name()); !ok {
			continue
		}
		if _, err := fsys.Stat(filepath.Join(name, format.LostName)); err == nil {
			return fmt.Errorf("%s has lost records, which Apache Kafka would skip; finish the repair first", name)
		}
	}
	return nil
}

// Disown removes Ottla's own files, whose names start with .ottla, from a locked log directory that has passed
// CheckDisown. These files describe the logs, and would be wrong once Apache Kafka has changed the logs.
func Disown(fsys vfs.FS, path string) error {
	names, err := vfs.Names(fsys, path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, format.MarkerName) || name == format.MarkerName {
			continue
		}
		if err := vfs.RemoveIfExists(fsys, filepath.Join(path, name)); err != nil {
			return err
		}
	}
	// The marker goes last: Adopted must report true while anything is left to remove.
	if err := fsys.SyncDir(path); err != nil {
		return err
	}
	if err := vfs.RemoveIfExists(fsys, filepath.Join(path, format.MarkerName)); err != nil {
		return err
	}
	return fsys.SyncDir(path)
}
