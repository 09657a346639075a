package kafka

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/snapshot"
)

// This file makes the readers of a transaction return the records of its snapshot, or fail.

// fixedTopic is a topic of the snapshot, as one statement has it.
type fixedTopic struct {
	*snapshot.Topic
	first bool // this statement has fixed its offsets
}

func snapshotLost(format string, args ...any) error {
	return sqlstate.Errorf(sqlstate.SerializationFailure,
		"could not serialize access: %s; run the transaction again", fmt.Sprintf(format, args...))
}

// currentLog lists all partitions of a topic, whichever of them a query selects.
func (s *Source) currentLog(ctx context.Context, name string, topic fetch.TopicMetadata) (snapshot.Log, error) {
	all := make([]int32, len(topic.Leaders))
	for id := range all {
		all[id] = int32(id)
	}
	adm := kadm.NewClient(s.Client)
	start, err := admin.ListOffsets(ctx, adm.ListStartOffsets, name, all)
	if err != nil {
		return snapshot.Log{}, err
	}
	end, err := s.listEnd(ctx, name, all)
	return snapshot.Log{ID: topic.ID, Start: start, End: end.lastStable, Open: end.open()}, err
}

// fix returns a topic of the snapshot, and its extent at present.
func (s *Source) fix(
	ctx context.Context, req sql.Request, topic fetch.TopicMetadata,
) (*fixedTopic, snapshot.Log, error) {
	name := req.Topic
	current, err := s.currentLog(ctx, name, topic)
	if err != nil {
		return nil, current, err
	}
	if s.fixed == nil {
		s.fixed = map[string]*fixedTopic{}
	}
	if s.fixed[name] == nil {
		t, first := req.Snapshot.Fix(name, current)
		s.fixed[name] = &fixedTopic{t, first}
	}
	if s.fixed[name].Log().ID != current.ID {
		return nil, current, snapshotLost("topic %s was deleted and created again after its first read", name)
	}
	return s.fixed[name], current, nil
}

// IsUnchanged reports whether the topic of a request still has the extent that it has in the snapshot.
func (s *Source) IsUnchanged(ctx context.Context, req sql.Request) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	topic := fetch.NewTopic(fetch.Via(s.Client), req.Topic)
	if err := topic.Refresh(ctx); err != nil {
		return false, err
	}
	fixed, current, err := s.fix(ctx, req, topic.Metadata())
	return err == nil && fixed.Log().Equal(current), err
}

// checkRetained fails if a partition has lost records of the snapshot that the request may need.
func (r *reader) checkRetained(logStart map[int32]int64) error {
	log := r.fixed.Log()
	for id, p := range r.partitions {
		if max(log.Start[id], r.FirstOffset) < min(logStart[id], max(p.end, log.Open[id])) {
			return deletedFromSnapshot(p, logStart[id])
		}
	}
	return nil
}

func deletedFromSnapshot(p *partition, logStart int64) error {
	return snapshotLost("%s has lost the records before offset %d since its first read", p.name, logStart)
}

func (p *partition) note(u *fetch.Update) {
	p.compacted = p.compacted || u.Compacted
	for _, record := range u.Records {
		p.digest.Add(record.Offset)
	}
}

// confirm is called when the history has been read. It fails unless compaction has left what the snapshot needs.
// A query that ends earlier, as with LIMIT, has seen only records of the snapshot, and has needed no others.
func (r *reader) confirm(ctx context.Context) (err error) {
	var current historyEnd
	for id, p := range r.partitions {
		read := snapshot.Range{Partition: id, From: p.first, To: r.endOf(p), Latest: r.Latest}
		if !p.compacted || r.fixed.Matches(read, p.digest) {
			continue
		}
		if !r.fixed.first && r.Latest && current.lastStable == nil {
			current, err = r.extension.current(ctx)
			if err != nil {
				return err
			}
		}
		// Without later records, compaction has kept the last record that each key has in the snapshot.
		hasAllKeys := r.Latest && current.lastStable[id] <= p.end
		if !r.fixed.first && !hasAllKeys {
			return snapshotLost("compaction may have removed records of %s since its first read", p.name)
		}
		r.fixed.Remember(read, p.digest)
	}
	return nil
}
