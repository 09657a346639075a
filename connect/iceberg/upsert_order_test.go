package iceberg

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// A rereadingTask is a worker that has all records of a topic.
type rereadingTask struct {
	connect.SinkTask
	log []*connect.SinkRecord
}

func (w *rereadingTask) Reread(
	_ context.Context, tp connect.TopicPartition, from, to int64, each func(*connect.SinkRecord) error,
) (int64, error) {
	for _, r := range w.log {
		if r.Origin.TopicPartition != tp || r.Origin.Offset < from || r.Origin.Offset >= to {
			continue
		}
		if err := each(r); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// Each partition has its own clock, so some are far behind the others.
func TestLatestChangeWinsAcrossRestartsAndExpiredVersions(t *testing.T) {
	const partitions = 3
	seeds := 30
	if !suite.Full() {
		seeds = 1
	}
	for _, seed := range seed.Each(seeds) {
		random := rand.New(rand.NewPCG(seed, 0))
		r := newRig(t)
		r.create("_key long", "at long")
		f := newFeed(t)
		s := r.openUpserts()
		worker := &rereadingTask{SinkTask: s.worker}
		var clocks [partitions]int64
		latest := map[int64]connect.Record{}
		for step := range 80 {
			partition := random.Int32N(partitions)
			clocks[partition] += 1 + random.Int64N(1000)
			at := clocks[partition]*partitions + int64(partition)
			key := random.Int64N(8)
			record := connect.Record{Partition: partition, Key: key, Timestamp: time.Unix(at, 0)}
			if random.IntN(3) > 0 {
				record.Value = connect.Map{{Key: "at", Value: at}}
			}
			if record.Timestamp.After(latest[key].Timestamp) {
				latest[key] = record
			}
			worker.log = append(worker.log, f.next(record))
			s.task = worker
			s.write(worker.log[step])

			var want []string
			for key, record := range latest {
				if record.Value != nil {
					want = append(want, fmt.Sprint([]int64{key, record.Timestamp.Unix()}))
				}
			}
			r.wantLive("db.t", want...)
			switch random.IntN(6) {
			case 0:
				must(t, s.Close())
				s = r.openUpserts()
			case 1, 2:
				s.tables["db.t"].mode.(*upserter).versions.youngSince = time.Time{}
			}
		}
		must(t, s.Close())
	}
}

func TestLateChangeDoesNotSurviveATruncation(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32))
	late := table.record("c", int32(1))
	late.Partition = 1
	r.openUpserts().write(table.event("c", int32(2)), table.event("t"))
	r.openUpserts().write(table.next(late))
	r.wantLive("db.t")
}

func TestTimelineStaysShortAndPrecise(t *testing.T) {
	const commits = 100_000
	l := timeline{{}}
	for i := range int64(commits) {
		l = l.extended(checkpoint{Offset: i + 1, Time: time.Unix(1_700_000_000+i, 0).UnixNano()})
	}
	from := l.before(l.last().Time - int64(10*time.Second))
	if reread := commits - from.Offset; len(l) > 16 || reread < 10 || reread > 80 {
		t.Errorf("%d checkpoints, and %d seconds to read again for 10", len(l), reread)
	}
}
