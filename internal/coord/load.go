package coord

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	loadBytes = 1 << 20  // bytes per read
	loadMax   = 64 << 20 // maximum decompressed size of one batch

	// reloadPause is the backoff before a Shard reloads after a failed write or read. After failed
	// reads it doubles each time, up to loadPauseMax.
	reloadPause  = time.Second
	loadPauseMax = time.Minute
)

// load replays the log into an empty state machine. It then waits until the high watermark reaches
// the end of the loaded records, because until then they could be truncated. It returns errEnded or
// the error from reading the log.
func (s *Shard) load() error {
	start := time.Now()
	s.machine = s.cfg.Machine()
	s.parked = make(map[Token]func(kmsg.Response, error))
	s.written = make(map[string]model.Offset)
	s.timers = timers{}
	at, err := s.replay(s.cfg.Log.Start(), s.cfg.Log.End())
	if err == nil {
		err = s.awaitCommitted(at)
	}
	if err != nil {
		return err
	}
	if took := time.Since(start); took > time.Second {
		s.cfg.Logger.Info("coordinator loaded", "end", at, "took", took)
	}
	return nil
}

// A readError is a failed read of the log during loading.
type readError struct {
	at model.Offset
	error
}

func (e readError) Unwrap() error { return e.error }

// awaitRetry waits for the duration d after loading the coordinator's log has failed. If the
// failure was a read error, awaitRetry repeats the failed read while waiting, and returns early
// once the read succeeds. The coordinator therefore recovers soon after the log is repaired or an
// operator accepts the data loss.
func (s *Shard) awaitRetry(cause error, d time.Duration) {
	var failed readError
	if !errors.As(cause, &failed) {
		retry.SleepUnless(s.quit, d)
		return
	}
	for retry.SleepUnless(s.quit, reloadPause); d > reloadPause && !s.isClosed(); d -= reloadPause {
		if _, err := s.cfg.Log.Read(failed.at, loadBytes); err == nil {
			return
		}
		retry.SleepUnless(s.quit, reloadPause)
	}
}

// finishLoading calls Machine.Loaded and writes its result.
func (s *Shard) finishLoading() error {
	s.begin()
	s.take(s.machine.Loaded(s.env()), nil)
	return s.flush()
}

func (s *Shard) awaitCommitted(end model.Offset) error {
	done := make(chan error, 1)
	s.cfg.Log.Committed(end, func(err error) { done <- err })
	select {
	case err := <-done:
		if err != nil {
			return errEnded
		}
		return nil
	case <-s.quit:
		return errEnded
	}
}

// replay replays the log from offset from up to offset end.
func (s *Shard) replay(from, end model.Offset) (model.Offset, error) {
	for from < end {
		if s.isClosed() {
			return from, errEnded
		}
		data, err := s.cfg.Log.Read(from, loadBytes)
		if err != nil {
			return from, readError{from, err}
		}
		next, err := s.replayData(data, from)
		if err != nil {
			return from, err
		}
		if next == from {
			return from, fmt.Errorf("read returned no records at offset %d, before the log end offset %d", from, end)
		}
		from = next
	}
	return from, nil
}

// replayData replays whole batches.
func (s *Shard) replayData(data []byte, from model.Offset) (model.Offset, error) {
	for b, err := range batch.All(data) {
		if err != nil {
			return from, err
		}
		if b.NextOffset() <= from {
			continue
		}
		if err := s.replayBatch(b, from); err != nil {
			return from, fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
		}
		from = b.NextOffset()
	}
	return from, nil
}

func (s *Shard) replayBatch(b batch.Batch, from model.Offset) error {
	by := model.NoProducer
	if b.Transactional() {
		by = b.Producer()
	}
	for r, err := range s.cfg.Codecs.Records(b, loadMax) {
		if err != nil {
			return err
		}
		switch {
		case r.Offset < from:
		case b.Control():
			if t, err := batch.ParseControlKey(r.Key); err == nil && (t == batch.Commit || t == batch.Abort) {
				s.machine.EndTxn(by, t == batch.Commit)
			}
		default:
			// The key and the value are in a buffer that is reused.
			s.machine.Replay(r.Offset, r.Timestamp, by, Record{Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)})
		}
	}
	return nil
}
