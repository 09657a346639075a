package file

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/java"
)

const (
	pollInterval  = 200 * time.Millisecond
	maxQuietPolls = 25
	readSize      = 64 << 10
	headSize      = 1024 // the bytes at the start of a file that identify it
)

// offset is Kafka's offset with more members, which Kafka ignores.
type offset struct {
	Position int64 `json:"position"`
	// Head is the CRC-32 of the file's first bytes, up to headSize or Position. It is 0 if unknown.
	Head uint32 `json:"head_crc32,omitempty"`
	// Losses is a loss.Ledger, or "" if there are no warnings.
	Losses string `json:"ottla_losses,omitempty"`
}

type source struct {
	env       connect.Env
	task      connect.SourceTask
	name      string
	topic     string
	partition connect.SourcePartition // empty for a stream, which has no offsets
	schema    *connect.Schema
	maxLine   int

	at       offset // of the first byte of pending
	pending  []byte // read, but not yet a complete line
	skipping bool   // within a rejected line
	// watching is false until the file has been compared with the stored offset. Before that, anything may have
	// happened to it.
	watching bool
	losses   loss.Ledger
}

func runSource(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s := &source{
		env: env, task: task, name: env.Config.String("file"), topic: env.Config.String("topic"),
		schema: &connect.Schema{Type: connect.TypeString}, maxLine: int(env.Config.Int("max.line.bytes")),
	}
	if s.name == "" {
		if _, err := env.Host.Path("/dev/stdin"); err != nil {
			return fmt.Errorf("the property file is not set, and standard input is not allowed: %w", err)
		}
		s.name = "standard input"
		return s.stream(ctx, os.Stdin, false)
	}
	s.partition = connect.NewSourcePartition(map[string]any{"filename": s.name})
	if _, err := task.Offset(ctx, s.partition, &s.at); err != nil {
		return err
	}
	s.openLosses()
	for {
		f, info, err := open(env.Host, s.name, os.O_RDONLY)
		switch {
		case errors.Is(err, os.ErrNotExist):
			s.report(connect.Progress{Activity: "waiting for " + s.name + " to be created"})
			err = awaitPoll(ctx)
		case err != nil:
		case info.Mode().IsRegular():
			err = errors.Join(s.follow(ctx, f, info), f.Close())
		default:
			s.partition = ""
			return errors.Join(s.stream(ctx, f, true), f.Close())
		}
		if err != nil {
			return err
		}
	}
}

// awaitPoll waits until the next multiple of pollInterval, so that one wake-up of the process serves all sources.
func awaitPoll(ctx context.Context) error {
	return retry.Sleep(ctx, pollInterval-time.Duration(time.Now().UnixNano())%pollInterval)
}

// awaitChange pauses while the name refers to the open file, and that has the size and time that it had at first.
// It returns after maxQuietPolls in any case, because a file can be overwritten without a change of either.
func (s *source) awaitChange(ctx context.Context, opened os.FileInfo, size int64) error {
	before, err := os.Stat(s.name)
	if err != nil {
		return awaitPoll(ctx)
	}
	for range maxQuietPolls {
		if err := awaitPoll(ctx); err != nil {
			return err
		}
		now, err := os.Stat(s.name)
		if err != nil || !os.SameFile(now, opened) || now.Size() != size || !now.ModTime().Equal(before.ModTime()) {
			break
		}
	}
	return nil
}

// follow reads a regular file until another one has taken its name.
func (s *source) follow(ctx context.Context, f *os.File, opened os.FileInfo) error {
	for rotated := false; ctx.Err() == nil; {
		size, err := s.checkContent(ctx, f)
		if err != nil {
			return err
		}
		s.report(connect.Progress{
			Activity: "reading " + s.name,
			Done:     s.at.Position,
			Total:    size,
			Unit:     "bytes",
		})
		n, err := s.readMore(f)
		if err != nil {
			return err
		}
		switch {
		case n > 0:
			err = s.emitLines(ctx, false)
		case rotated: // and the old file has not grown for one interval
			err = s.emitLines(ctx, true)
			s.restart("rotated")
			return err
		default:
			var other, exists bool
			if other, exists, err = replaced(s.env.Host, s.name, opened); err != nil {
				return err
			}
			rotated = other && exists
			if rotated {
				err = retry.Sleep(ctx, pollInterval)
			} else {
				err = s.awaitChange(ctx, opened, size)
			}
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// readMore appends the file's next bytes to pending, and returns their number.
func (s *source) readMore(f *os.File) (int, error) {
	held := len(s.pending)
	s.pending = slices.Grow(s.pending, readSize)
	n, err := f.ReadAt(s.pending[held:held+readSize], s.at.Position+int64(held))
	s.pending = s.pending[:held+n]
	if errors.Is(err, io.EOF) {
		return n, nil
	}
	return n, err
}

// checkContent returns the file's size. If the file no longer has the content that has been read, it finishes the
// rotated file that has it, and restarts at the beginning.
func (s *source) checkContent(ctx context.Context, f *os.File) (size int64, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	sum, err := headSum(f, s.at.Position)
	if err != nil {
		return 0, err
	}
	var change string
	switch {
	case s.at.Position < 0 || info.Size() < s.at.Position+int64(len(s.pending)):
		change = "truncated"
	case s.at.Head == 0:
		s.at.Head = sum
	case s.at.Head != sum:
		change = "replaced"
	}
	if change != "" {
		if err := s.finishRotated(ctx); err != nil {
			return 0, err
		}
		s.restart(change)
	}
	s.watching = true
	return info.Size(), nil
}

// headSum returns the offset.Head of a file that has been read up to a position.
func headSum(f *os.File, position int64) (uint32, error) {
	head := make([]byte, min(max(position, 0), headSize))
	if _, err := f.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	return crc32.ChecksumIEEE(head), nil
}

func (s *source) restart(reason string) {
	s.env.Log.Info("the file was "+reason+"; reading it from the start", "file", s.name, "position", s.at.Position)
	s.at = offset{Losses: s.at.Losses}
	s.pending = s.pending[:0]
	s.skipping = false
	s.task.Advance(s.position())
}

func (s *source) position() connect.Position {
	if s.partition == "" {
		return connect.Position{}
	}
	return connect.Position{Partition: s.partition, Offset: s.at}
}

// stream reads a pipe or a device. With reopen, it waits for the next writer at the end.
func (s *source) stream(ctx context.Context, r io.Reader, reopen bool) error {
	s.env.Host.Report(connect.Progress{Activity: "reading " + s.name})
	buf := make([]byte, readSize)
	for {
		var n int
		done := make(chan error, 1)
		go func() { // a read of standard input cannot be interrupted
			var err error
			n, err = r.Read(buf)
			done <- err
		}()
		var err error
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err = <-done:
		}
		s.pending = append(s.pending, buf[:n]...)
		end := errors.Is(err, io.EOF)
		if err := s.emitLines(ctx, end); err != nil || end && !reopen {
			return err
		}
		if end || errors.Is(err, syscall.EAGAIN) {
			err = awaitPoll(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// emitLines emits the complete lines of pending, and with final also the rest. A line ends with
// LF, CR LF or CR.
func (s *source) emitLines(ctx context.Context, final bool) error {
	rest := s.pending
	defer func() { s.pending = append(s.pending[:0], rest...) }()
	for len(rest) > 0 {
		length, next := splitLine(rest, final)
		if length > s.maxLine && !s.skipping {
			where := fmt.Sprintf("%s at byte %d", s.name, s.at.Position)
			err := s.task.Reject(where, fmt.Errorf("line is longer than max.line.bytes (%d)", s.maxLine))
			if err != nil {
				return err
			}
			s.skipping = true
		}
		if next == 0 {
			if s.skipping {
				s.consume(rest[:length])
				rest = rest[length:]
			}
			return nil
		}
		line := rest[:length]
		s.consume(rest[:next])
		rest = rest[next:]
		if s.skipping {
			s.skipping = false
			s.task.Advance(s.position())
			continue
		}
		record := connect.Record{Topic: s.topic, Timestamp: time.Now(), ValueSchema: s.schema, Value: java.String(line)}
		if err := s.task.Emit(ctx, &connect.SourceRecord{Record: record, Position: s.position()}); err != nil {
			return err
		}
	}
	return nil
}

// splitLine returns the length of the first line and the start of the next, which is 0 if the line
// is not complete.
func splitLine(b []byte, final bool) (length, next int) {
	length = bytes.IndexAny(b, "\r\n")
	switch {
	case length < 0:
		length = len(b)
	case b[length] == '\n':
		return length, length + 1
	case length+1 < len(b) && b[length+1] == '\n':
		return length, length + 2
	case length+1 < len(b):
		return length, length + 1
	}
	if final {
		return length, len(b)
	}
	return length, 0
}

func (s *source) consume(b []byte) {
	if missing := headSize - s.at.Position; missing > 0 {
		s.at.Head = crc32.Update(s.at.Head, crc32.IEEETable, b[:min(int64(len(b)), missing)])
	}
	s.at.Position += int64(len(b))
}
