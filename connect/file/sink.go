package file

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/text/rawjson"
)

// writeSize is the amount of whole lines after which the sink writes.
const writeSize = 256 << 10

type sink struct {
	host connect.Host
	task connect.SinkTask
	name string // empty for standard output
	file *os.File
	info os.FileInfo
	buf  []byte

	asJSON  bool
	exact   logical.Converter // only puts exact values in place of their stand-ins
	journal *journal          // nil for standard output
	failed  bool              // the last Put has failed, and may have written some of its records
}

// validateSink only warns, because the task may run on another worker.
func validateSink(_ context.Context, env connect.Env) []connect.Problem {
	name := env.Config.String("file")
	path, err := env.Host.Path(name)
	if name == "" || err != nil { // the worker reports a path that it does not allow
		return nil
	}
	var message string
	dir := filepath.Dir(path)
	if info, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		message = fmt.Sprintf(
			"directory %s does not exist on this worker, so a task would fail here; create it on each worker", dir)
	} else if err != nil || !info.IsDir() {
		message = fmt.Sprintf(
			"%s is not an accessible directory on this worker, so a task would fail here; choose another path", dir)
	} else if info, err = os.Stat(path); err == nil && info.IsDir() {
		message = fmt.Sprintf("%s is a directory on this worker, so a task would fail here; name a file in it", path)
	} else {
		return nil
	}
	return []connect.Problem{{Property: "file", Message: message, Warning: true}}
}

func openSink(_ context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
	s := &sink{host: env.Host, name: env.Config.String("file"), task: task}
	s.asJSON = env.Config.String(structuresProperty) == "json"
	s.exact = logical.Converter{Selects: func([]string, *connect.Schema) bool { return false }, ClocksAsText: true}
	if s.name != "" {
		s.journal = newJournal(env, s.name)
		if err := s.open(); err != nil {
			return nil, err
		}
		return s, nil
	}
	if _, err := env.Host.Path("/dev/stdout"); err != nil {
		return nil, fmt.Errorf("the property file is not set, and standard output is not allowed: %w", err)
	}
	s.file = os.Stdout
	return s, nil
}

func (s *sink) regular() bool { return s.info != nil && s.info.Mode().IsRegular() }

// open opens the file, and makes its directory entry durable.
func (s *sink) open() (err error) {
	if s.file, s.info, err = open(s.host, s.name, os.O_WRONLY|os.O_CREATE|os.O_APPEND); err != nil || !s.regular() {
		return err
	}
	dir, err := os.OpenFile(filepath.Dir(s.file.Name()), os.O_RDONLY|syscall.O_DIRECTORY, 0) // the worker may allow only the file
	if err == nil {
		err = errors.Join(dir.Sync(), dir.Close())
	}
	if err != nil {
		return errors.Join(err, s.Close())
	}
	return nil
}

// Put appends the records, and syncs a regular file so that their offsets can be committed. Unlike Kafka's connector,
// it fails at a write error, and creates the file again if it was renamed or deleted.
func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) (err error) {
	defer func() { s.failed = err != nil }()
	if s.regular() {
		other, _, err := replaced(s.host, s.name, s.info)
		if other {
			err = errors.Join(s.Close(), s.open())
		}
		if err != nil {
			return err
		}
	}
	if !s.regular() {
		file := s.file
		if s.name != "" { // a full pipe must not block a stop
			defer context.AfterFunc(ctx, func() { _ = file.SetWriteDeadline(time.Now()) })()
		}
		return s.append(ctx, records, nil)
	}
	if err := s.journal.begin(s.file); err != nil {
		return err
	}
	defer s.journal.end()
	if err := s.journal.followResets(s.task, records); err != nil {
		return err
	}
	if err := s.append(ctx, records, s.journal); err != nil {
		return err
	}
	return s.file.Sync()
}

// append writes the lines of the records. With a journal, it leaves out the records that the file has already.
func (s *sink) append(ctx context.Context, records []*connect.SinkRecord, j *journal) error {
	buf := s.buf[:0]
	for i, r := range records {
		if j == nil || j.admit(r) {
			if line, err := s.appendValue(buf, r); err == nil {
				buf = append(line, '\n')
			} else if err := s.task.Reject(ctx, r, err); err != nil {
				return err
			}
		}
		if len(buf) == 0 || len(buf) < writeSize && i < len(records)-1 {
			continue
		}
		if j != nil {
			if err := j.record(s.file, buf); err != nil {
				return err
			}
		}
		if err := s.write(buf); err != nil {
			return err
		}
		buf = buf[:0]
	}
	if cap(buf) <= 2*writeSize {
		s.buf = buf
	}
	return nil
}

// appendValue appends a record's value. Java's text of a structure, such as Struct{a=x,b=y}, has no quotes or escapes,
// so it cannot be parsed, and a line break in a string splits the record.
func (s *sink) appendValue(dst []byte, r *connect.SinkRecord) ([]byte, error) {
	switch r.Value.(type) {
	case *connect.Struct, connect.Map, []any:
		if s.asJSON {
			exact, err := s.exact.Record(r)
			if err != nil {
				return dst, err
			}
			text, err := rawjson.Marshal(exact.Value)
			return append(dst, text...), err
		}
	case string:
		if s.asJSON {
			exact, err := logical.ExactText(r)
			if err != nil {
				return dst, err
			}
			r = exact
		}
	}
	return convert.AppendString(dst, r.Value), nil
}

// OffsetsCommitted is called by the worker before Close, if the offsets of all successful calls of Put are committed.
// The journal is then deleted, so that a user can reset the offsets and have the records written again.
func (s *sink) OffsetsCommitted() {
	if s.regular() && !s.failed {
		s.journal.remove()
	}
}

// write appends whole lines. If the disk takes only a part of one, it removes that part.
func (s *sink) write(lines []byte) error {
	n, err := s.file.Write(lines)
	partial := int64(n - (bytes.LastIndexByte(lines[:n], '\n') + 1))
	if partial == 0 || !s.regular() {
		return err
	}
	end, seekErr := s.file.Seek(0, io.SeekCurrent)
	info, statErr := s.file.Stat()
	if seekErr != nil || statErr != nil || info.Size() != end { // another writer's lines may follow
		return err
	}
	return errors.Join(err, s.file.Truncate(end-partial))
}

func (s *sink) Close() error {
	file := s.file
	if s.name == "" || file == nil {
		return nil
	}
	s.file = nil
	return file.Close()
}
