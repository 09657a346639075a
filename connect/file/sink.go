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
)

// writeSize is the amount of whole lines after which the sink writes.
const writeSize = 256 << 10

type sink struct {
	host connect.Host
	name string // empty for standard output
	file *os.File
	info os.FileInfo
	buf  []byte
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

func openSink(_ context.Context, env connect.Env, _ connect.SinkTask) (connect.Sink, error) {
	s := &sink{host: env.Host, name: env.Config.String("file")}
	if s.name != "" {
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
		err = errors.Join(dir.Sync(), dir.Close(), s.endLine())
	}
	if err != nil {
		return errors.Join(err, s.Close())
	}
	return nil
}

// endLine ends the partial line that a crash has left, so that the next record is on a line of its own. It does not
// remove the line, which may be another program's.
func (s *sink) endLine() error {
	if s.info.Size() == 0 {
		return nil
	}
	f, info, err := open(s.host, s.name, os.O_RDONLY)
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) { // write-only, or just rotated
		return nil
	} else if err != nil {
		return err
	}
	last := []byte{'\n'}
	if os.SameFile(info, s.info) && info.Size() > 0 {
		_, err = f.ReadAt(last, info.Size()-1)
	}
	if err == nil && last[0] != '\n' {
		_, err = s.file.WriteString("\n")
	}
	return errors.Join(err, f.Close())
}

// Put appends the records, and syncs a regular file so that their offsets can be committed. Unlike Kafka's connector,
// it fails at a write error, and creates the file again if it was renamed or deleted.
func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	if s.regular() {
		other, _, err := replaced(s.host, s.name, s.info)
		if other {
			err = errors.Join(s.Close(), s.open())
		}
		if err != nil {
			return err
		}
	} else {
		file := s.file
		if s.name != "" {
			defer context.AfterFunc(ctx, func() { _ = file.SetWriteDeadline(time.Now()) })() // a full pipe must not block a stop
		}
	}
	buf := s.buf[:0]
	for i, r := range records {
		buf = append(convert.AppendString(buf, r.Value), '\n')
		if len(buf) >= writeSize || i == len(records)-1 {
			if err := s.write(buf); err != nil {
				return err
			}
			buf = buf[:0]
		}
	}
	if cap(buf) <= 2*writeSize {
		s.buf = buf
	}
	if s.regular() {
		return s.file.Sync()
	}
	return nil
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
