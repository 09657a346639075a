package file

import (
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

type taskWithLineage struct {
	connect.SinkTask
	lineage string
}

func (t taskWithLineage) Lineage(connect.TopicPartition) (string, error) { return t.lineage, nil }

func TestSinkWritesEachRecordOnce(t *testing.T) {
	const written = "one\ntwo\nthree\n"
	// put runs a task that gets records from offset 0 on, and does not commit.
	put := func(t *testing.T, path string, epoch int32, lineage string, batches ...[]string) *sink {
		s, err := openSink(t.Context(), sinkEnv(t, path), taskWithLineage{lineage: "first" + lineage})
		check(t, err)
		var offset int64
		for _, values := range batches {
			var records []*connect.SinkRecord
			for _, value := range values {
				r := connecttest.SinkRecords(offset, connect.Record{Topic: "t", Value: value})[0]
				r.Assignment.TopicID[0] = 1
				r.LeaderEpoch = epoch
				records = append(records, r)
				offset++
			}
			check(t, s.Put(t.Context(), records))
		}
		check(t, s.Close())
		return s.(*sink)
	}
	cutAt := func(size int) func(*sink) error {
		return func(s *sink) error { return os.Truncate(s.name, int64(size)) }
	}
	stop := func(s *sink) error {
		s.OffsetsCommitted()
		return nil
	}
	for name, c := range map[string]struct {
		then    func(*sink) error
		epoch   int32
		lineage string
		want    string // before the new line
	}{
		"a crash before the commit": {then: cutAt(len(written)), want: written},
		"a crash within a write":    {then: cutAt(len("one\ntwo\nth")), want: written},
		"a crash before a write":    {then: cutAt(len("one\n")), want: written},
		"an emptied file":           {then: cutAt(0), want: written},
		"a truncated log":           {then: cutAt(len(written)), epoch: 1, want: written + written},
		"a reset after a stop":      {then: stop, want: written + written},
		"a reset after a crash":     {then: cutAt(len(written)), lineage: "reset", want: written + written},
		"another program's line": {
			then: func(s *sink) error { return os.WriteFile(s.name, []byte(written+"other"), 0o600) },
			want: written + "other\n",
		},
	} {
		path := filepath.Join(t.TempDir(), "out")
		check(t, c.then(put(t, path, 0, "", []string{"one"}, []string{"two", "three"})))
		put(t, path, c.epoch, c.lineage, []string{"one", "two"}, []string{"three", "new"})
		if got, err := os.ReadFile(path); string(got) != c.want+"new\n" {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
