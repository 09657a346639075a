package file

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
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
)

// offset is Kafka's offset with more members, which Kafka ignores.
type offset struct {
	mark
	// Since is source.since while Position is 0, when no checksum can identify the file after a rotation.
	Since int64 `json:"ottla_since_ns,omitempty"`
	// Earlier has the marks of source.earlier; see encodeMarks.
	Earlier string `json:"ottla_rotated,omitempty"`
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

	// current is the file that has the name, or a rotated file whose successor the task has not started.
	current *tail
	// earlier are rotated files that have been read, the oldest first. A program may not have reopened its log yet.
	earlier      []*tail
	earlierMarks string
	// since is a time of modification, in nanoseconds, up to which all rotated files are dealt with; 0 if unknown.
	since int64

	losses     loss.Ledger
	lossesText string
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
	s.partition = partitionOf(s.name)
	var stored offset
	if _, err := task.Offset(ctx, s.partition, &stored); err != nil {
		return err
	}
	s.openLosses(stored)
	live, err := s.awaitFile(ctx)
	if err != nil {
		return err
	}
	s.current = live
	defer func() {
		for _, t := range append(s.earlier, s.current) {
			t.close()
		}
	}()
	if !live.info.Mode().IsRegular() {
		s.partition = ""
		return s.stream(ctx, live.file, true)
	}
	s.resume(stored)
	for err == nil {
		if err = ctx.Err(); err == nil {
			err = s.step(ctx)
		}
	}
	return err
}

// awaitFile opens the file with the configured name, once it exists.
func (s *source) awaitFile(ctx context.Context) (*tail, error) {
	for {
		f, info, err := open(s.env.Host, s.name, os.O_RDONLY)
		if !errors.Is(err, os.ErrNotExist) {
			return newTail(f, info), err
		}
		s.report(connect.Progress{Activity: "waiting for " + s.name + " to be created"})
		if err := awaitPoll(ctx); err != nil {
			return nil, err
		}
	}
}

// awaitPoll waits until the next multiple of pollInterval, so that one wake-up of the process serves all sources.
func awaitPoll(ctx context.Context) error {
	return retry.Sleep(ctx, pollInterval-time.Duration(time.Now().UnixNano())%pollInterval)
}

// awaitChange pauses while the name refers to a file with this identity, size and time.
// It returns after maxQuietPolls in any case, because a file can be overwritten without a change of either.
func (s *source) awaitChange(ctx context.Context, before os.FileInfo) error {
	for range maxQuietPolls {
		if err := awaitPoll(ctx); err != nil {
			return err
		}
		now, err := os.Stat(s.name)
		if err != nil || !os.SameFile(now, before) || now.Size() != before.Size() ||
			!now.ModTime().Equal(before.ModTime()) {
			break
		}
	}
	return nil
}

// step emits the next lines, moves on to the next file, or waits.
func (s *source) step(ctx context.Context) error {
	if err := s.followEarlier(ctx); err != nil {
		return err
	}
	if err := s.checkContent(); err != nil {
		return err
	}
	t := s.current
	s.report(connect.Progress{Activity: "reading " + s.name, Done: t.Position, Total: t.info.Size(), Unit: "bytes"})
	if n, err := t.readMore(); err != nil {
		return fmt.Errorf("cannot read %s: %w", t.file.Name(), err)
	} else if n > 0 {
		return s.emitLines(ctx, t, false)
	}
	rotated, _, err := replaced(s.env.Host, s.name, t.info)
	switch {
	case err != nil:
		return err
	case rotated:
		return s.moveOn(ctx)
	}
	return s.awaitChange(ctx, t.info)
}

// drain emits the complete lines that a file has now.
func (s *source) drain(ctx context.Context, t *tail) error {
	for {
		n, err := t.readMore()
		if n == 0 || err != nil {
			return err
		}
		if err := s.emitLines(ctx, t, false); err != nil {
			return err
		}
	}
}

func (s *source) position() connect.Position {
	if s.partition == "" {
		return connect.Position{}
	}
	at := offset{mark: s.current.mark, Earlier: s.earlierMarks, Losses: s.lossesText}
	if at.Position == 0 {
		at.Since = s.since
	}
	return connect.Position{Partition: s.partition, Offset: at}
}

// stream reads a pipe or a device. With reopen, it waits for the next writer at the end.
func (s *source) stream(ctx context.Context, r io.Reader, reopen bool) error {
	s.env.Host.Report(connect.Progress{Activity: "reading " + s.name})
	buf := make([]byte, readSize)
	t := &tail{}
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
		t.pending = append(t.pending, buf[:n]...)
		end := errors.Is(err, io.EOF)
		if err := s.emitLines(ctx, t, end); err != nil || end && !reopen {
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

// emitLines emits the complete lines of t.pending, and with final also the rest. A line ends with
// LF, CR LF or CR.
func (s *source) emitLines(ctx context.Context, t *tail, final bool) error {
	rest := t.pending
	defer func() { t.pending = append(t.pending[:0], rest...) }()
	for len(rest) > 0 {
		length, next := splitLine(rest, final)
		if length > s.maxLine && !t.skipping {
			where := fmt.Sprintf("%s at byte %d", s.name, t.Position)
			err := s.task.Reject(where, fmt.Errorf("line is longer than max.line.bytes (%d)", s.maxLine))
			if err != nil {
				return err
			}
			t.skipping = true
		}
		if next == 0 {
			if t.skipping {
				t.consume(rest[:length])
				rest = rest[length:]
			}
			return nil
		}
		line := rest[:length]
		t.consume(rest[:next])
		rest = rest[next:]
		if t != s.current {
			s.earlierMarks = encodeMarks(s.earlier)
		}
		if t.skipping {
			t.skipping = false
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

// openLosses takes over the warnings of the stored offset, unless the config accepts them.
func (s *source) openLosses(stored offset) {
	var accepts bool
	if s.losses, accepts = loss.Open(stored.Losses, s.env.Config.Int(loss.AcceptProperty)); accepts {
		stored.Losses = ""
		s.task.Advance(connect.Position{Partition: s.partition, Offset: stored})
	}
	s.lossesText = stored.Losses
}

// lose adds a lasting warning, which is stored with the next position.
func (s *source) lose(message string) {
	s.env.Log.Warn(message)
	s.losses.Add("rotated", message)
	s.lossesText = s.losses.String()
}

func (s *source) report(p connect.Progress) {
	p.Warnings = s.losses.Messages()
	s.env.Host.Report(p)
}

func partitionOf(name string) connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"filename": name})
}
