package destructive

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

// This file stores the history, and finds out whether the node's last run ended in a crash.
//
// A missing .kafka_cleanshutdown alone does not show a crash. A new or restored directory has none either, nor has a
// directory whose node was stopped before it had recovered all logs from an earlier crash. So the history's file also
// has a flag, Running, which a run clears if it stops in order and may write no such marker. Other runs leave the flag
// set, so that an ordinary restart writes nothing.

// FileName is the name of the history's file in a directory of the node.
const FileName = ".ottla_events"

const (
	fileVersion = 1
	maxFileSize = 32 << 20 // more than a full history with the longest names
)

// File says where a Recorder saves its history.
type File struct {
	FS      vfs.FS
	Dir     string
	Cluster string // the cluster's ID; the history of another cluster is ignored
	// Usable, if not nil, returns an error while the disk must not be written to.
	Usable func() error

	// CleanStop means that the file's directory had the marker of a clean shutdown when the node started.
	CleanStop bool
	// Rebooted means that the machine is known to have restarted since the node's last run.
	Rebooted bool
}

// stored is the content of the file.
type stored struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	// Running means that the node has crashed, unless the directory has the marker of a clean shutdown.
	Running bool    `json:"running"`
	Entries []Entry `json:"entries"`
}

func (f *File) path() string { return filepath.Join(f.Dir, FileName) }

func (f *File) read() (stored, error) {
	var content stored
	data, err := vfs.ReadFile(f.FS, f.path(), maxFileSize)
	if errors.Is(err, fs.ErrNotExist) {
		return stored{}, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &content)
	}
	switch {
	case err != nil:
		return stored{}, err
	case content.Version != fileVersion:
		return stored{}, fmt.Errorf("unsupported version %d", content.Version)
	case content.Cluster != f.Cluster:
		return stored{}, nil
	}
	return content, nil
}

func (f *File) write(content stored) error {
	if f.Usable != nil {
		if err := f.Usable(); err != nil {
			return err
		}
	}
	content.Version = fileVersion
	content.Cluster = f.Cluster
	data, err := json.Marshal(content)
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(f.FS, f.path(), data, 0o644)
}

// Append adds events to the file. It is for a command that changes the directory of a stopped node, and holds its lock.
func (f *File) Append(now time.Time, events ...Event) error {
	if len(events) == 0 {
		return nil
	}
	content, _ := f.read() // an unreadable history is replaced, as a start of the node would do
	var h History
	h.insertAll(content.Entries)
	for _, e := range events {
		h.Add(e, now)
	}
	content.Entries = h.Entries()
	if err := f.write(content); err != nil {
		return fmt.Errorf("adding to the history of destructive events: %w", err)
	}
	return nil
}

// Absorb moves the entries of another file into the history. A command knows only the log directory that it repairs,
// and so may have written them there instead of to the metadata directory.
func (r *Recorder) Absorb(other File) {
	content, _ := other.read()
	if len(content.Entries) == 0 {
		return
	}
	r.mu.Lock()
	r.history.insertAll(content.Entries)
	r.unsaved = true
	r.mu.Unlock()
	r.Flush()
	_ = other.FS.Remove(other.path()) // after a failure, the next start only adds the entries again
}

// Open loads the history of the node's earlier runs, and records an unclean stop of the last. It keeps the events that
// were recorded before the call.
func (r *Recorder) Open(f File) {
	content, err := f.read()
	if err != nil {
		r.log.Warn("cannot read the history of destructive events; starting a new one", "file", f.path(), "error", err)
	}
	r.mu.Lock()
	entries := append(content.Entries, r.history.Entries()...)
	r.history = History{}
	r.history.insertAll(entries)
	r.file = &f
	r.running = true
	if r.unsaved || !content.Running {
		r.unsaved = true
		r.flushAfterLocked(0)
	}
	r.mu.Unlock()

	if !content.Running || f.CleanStop {
		return
	}
	why := "its process was killed or crashed, or its disk failed"
	if f.Rebooted {
		why = "its machine lost power or was reset"
	}
	r.Record(Event{Cause: UncleanStop.Because(why)})
	r.Flush() // the recovery of the logs comes next, and may crash again
}

// Close saves the history for the last time. It must be called before the file's directory is unlocked.
func (r *Recorder) Close() {
	r.mu.Lock()
	r.closed = true
	if r.file != nil && !r.file.CleanStop {
		r.running = false
		r.unsaved = true
	}
	r.mu.Unlock()
	r.Flush()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.file = nil
}
