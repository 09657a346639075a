package storage

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// `ottla log check` tells an operator what the next start will do to the logs of a stopped node. A second
// implementation of recovery could disagree with the real start, so this file lets package check run the real recovery
// on a single log, on an in-memory overlay for a prediction or on the disk for a repair. It bypasses OpenLogDir, which
// would remove the clean shutdown marker and needs the node's identity.

// Extents holds the offset range and size of each log in a log directory, as recorded in
// .ottla_durable. The zero value is empty.
type Extents struct {
	logs     map[model.TopicPartition]extent
	sameBoot bool
}

// ReadExtents returns the contents of .ottla_durable that the next startup would rely on. It
// modifies nothing. The error is format.ErrCorrupt if the file is corrupt.
func ReadExtents(fsys vfs.FS, path string) (Extents, error) {
	file, err := readExtents(fsys, path)
	if errors.Is(err, fs.ErrNotExist) {
		return Extents{}, nil
	}
	if err != nil {
		return Extents{}, err
	}
	last, err := readIncarnation(fsys, path)
	if err != nil {
		return Extents{}, err
	}
	clean, epoch, err := format.ReadClean(fsys, path)
	// A start ignores the file if another program has used the directory since it was written.
	if err != nil || !file.current(fsys, path, last, clean, epoch) {
		return Extents{}, err
	}
	x := Extents{logs: make(map[model.TopicPartition]extent), sameBoot: file.sameBoot(fsys, path, vfs.Boot(fsys))}
	for tp, e := range file.logs {
		// Leave out an entry that describes an earlier topic with the same name.
		if id := format.ReadTopicID(fsys, filepath.Join(path, tp.String())); id == e.id || id == model.ZeroUUID {
			x.logs[tp] = e.surviving(x.sameBoot)
		}
	}
	return x, nil
}

// Apply sets the options so that the log is recovered as a partition's log and checked against its
// entry in .ottla_durable.
func (x Extents) Apply(tp model.TopicPartition, o *LogOptions) {
	o.partition = true
	o.recorded = x.logs[tp]
	o.sameBoot = x.sameBoot
	if o.recorded.written > 0 {
		o.Start = o.recorded.start
	}
}

// Recovered describes a log after recovery.
type Recovered struct {
	Start, End model.Offset
	Bytes      int64
	Loss       *Loss
}

// RecoverOffline opens a log and closes it again. Only recovery itself writes to the disk, so a log
// directory that was shut down cleanly stays clean.
func RecoverOffline(
	ctx context.Context, fsys vfs.FS, dir string, o LogOptions, codecs *batch.Codecs,
) (Recovered, error) {
	s := NewSyncer(SyncerConfig{FS: fsys, Path: filepath.Dir(dir), Syncs: 1, Open: 64, Codecs: codecs})
	defer s.Close()
	l, err := OpenLog(dir, o, s)
	if err != nil {
		return Recovered{}, err
	}
	err = l.await(ctx, l.wantSync(false)) // writes the leader epochs if they have changed
	r := Recovered{l.StartOffset(), l.EndOffset(), l.Size(), l.Loss()}
	// Close would write a producer snapshot and index entries, which are not part of recovery.
	_ = l.abort()
	l.retire()
	return r, err
}
