package main

import (
	"context"
	"encoding/json"
	"os"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
)

// The sink writes when it holds maxLines records, or has held one for maxDelay, so that many records share one sync.
const (
	maxLines = 1000
	maxDelay = time.Second
)

// lineSink appends each record's value to a file as a line of JSON. After a crash, the file can have a line twice, or
// an incomplete line.
type lineSink struct {
	task  connect.SinkTask
	file  *os.File
	lines []line // not yet in the file, in the order of Put
}

// Without Flush or Revoke, the worker would treat the sink as unbuffered and commit each record after Put.
var _ connect.BufferedSink = (*lineSink)(nil)

type line struct {
	origin   connect.Origin
	text     []byte
	received time.Time
}

func openSink(_ context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
	// Unlike os.OpenFile, connect.OpenFile allows only the paths that the worker's operator allows.
	file, err := connect.OpenFile(env.Host, env.Config.String("file"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	return &lineSink{task: task, file: file}, nil
}

func (s *lineSink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	for _, r := range records {
		text, err := json.Marshal(r.Value)
		if err == nil {
			s.lines = append(s.lines, line{origin: r.Origin, text: append(text, '\n'), received: time.Now()})
		} else if err := s.task.Reject(ctx, r, err); err != nil {
			return err
		}
	}
	return nil
}

func (s *lineSink) Flush(context.Context) (map[connect.TopicPartition]int64, error) {
	if len(s.lines) >= maxLines || len(s.lines) > 0 && time.Since(s.lines[0].received) >= maxDelay {
		if err := s.writeAndSync(); err != nil {
			return nil, err
		}
		s.lines = nil
	}
	pending := map[connect.TopicPartition]int64{}
	for _, l := range slices.Backward(s.lines) { // so that each partition's first offset remains
		pending[l.origin.TopicPartition] = l.origin.Offset
	}
	return pending, nil
}

// writeAndSync makes the lines durable. It writes them at once, so that the lines of several tasks do not mix.
func (s *lineSink) writeAndSync() error {
	var text []byte
	for _, l := range s.lines {
		text = append(text, l.text...)
	}
	if _, err := s.file.Write(text); err != nil {
		return err
	}
	return s.file.Sync()
}

// Revoke discards the lines of partitions that have moved to another task, which reads their records again.
func (s *lineSink) Revoke(partitions []connect.TopicPartition) {
	s.lines = slices.DeleteFunc(s.lines, func(l line) bool {
		return slices.Contains(partitions, l.origin.TopicPartition)
	})
}

// Close discards the lines that are not written. Flush has reported them as pending, so they are delivered again.
func (s *lineSink) Close() error { return s.file.Close() }
