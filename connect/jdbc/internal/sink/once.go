package sink

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// The worker commits offsets some time after a Put, so a crash repeats records. An upsert or an update then changes
// nothing, but an insert would duplicate its row or violate the key. A sink that inserts therefore stores how far it has
// written each partition in stateTable, in the transaction of the rows, and skips the records before that offset. The
// entry is locked, so this also holds for a task that has lost its partitions without noticing.

// progress is the content of an entry of kindOffset.
type progress struct {
	Lineage string `json:"lineage"`
	Next    int64  `json:"next"`
	// Epoch is the leader epoch of the last record. A record with a later epoch and an earlier offset is new, because
	// the log was truncated.
	Epoch int32 `json:"epoch"`
	// Rejected has the offsets that the last transaction has rejected. Their dead letters may not have been stored.
	Rejected []int64 `json:"rejected,omitempty"`
}

func (p *progress) covers(r *connect.SinkRecord) bool {
	return r.Origin.Offset < p.Next && r.LeaderEpoch <= p.Epoch && !slices.Contains(p.Rejected, r.Origin.Offset)
}

// A writtenPartition is a partition that has records in the current transaction.
type writtenPartition struct {
	id      string // of its entry
	lineage string
	stored  progress            // zero if the entry is of another lineage
	last    *connect.SinkRecord // in the transaction
}

type writtenPartitions map[connect.TopicPartition]*writtenPartition

// partitionsToTrack returns the partitions of the changes, or nil if the sink stores no offsets. It must not be called
// in a transaction.
func (s *sink) partitionsToTrack(ctx context.Context, changes []change) (writtenPartitions, error) {
	worker, hasLineages := s.task.(badrecord.LineageTask)
	if s.op != database.Insert || !hasLineages {
		return nil, nil
	}
	if err := s.openState(ctx, true); err != nil {
		return nil, err
	}
	const risk = "the sink cannot store its offsets with the rows, so a crash can insert rows twice; "
	if !s.state.ready {
		s.warn(risk + s.stateRemedy())
		return nil, nil
	}
	s.endWarning(risk + s.stateRemedy())
	partitions := writtenPartitions{}
	for i := range changes {
		r := changes[i].record
		tp := r.Origin.TopicPartition
		if i+1 < len(changes) && changes[i+1].record.Origin.TopicPartition == tp {
			continue
		}
		lineage, err := worker.Lineage(tp)
		if err != nil {
			return nil, err
		}
		id := digest(fmt.Sprintf("%s/%s/%d", tp.Topic, hex.EncodeToString(r.Assignment.TopicID[:]), tp.Partition))
		partitions[tp] = &writtenPartition{id: id, lineage: lineage, last: r}
	}
	return partitions, nil
}

// dropWritten locks the entries of the partitions, and removes the changes that an earlier transaction has written.
func (s *sink) dropWritten(ctx context.Context, partitions writtenPartitions, changes []change) ([]change, error) {
	if len(partitions) == 0 {
		return changes, nil
	}
	var ids []string
	for _, p := range partitions {
		ids = append(ids, p.id)
	}
	contents, err := s.lockEntries(ctx, kindOffset, s.env.Connector, ids...)
	if err != nil {
		return nil, err
	}
	for _, p := range partitions {
		var stored progress
		if json.Unmarshal([]byte(contents[p.id]), &stored) == nil && p.lineage != "" && stored.Lineage == p.lineage {
			p.stored = stored
		}
	}
	var tp connect.TopicPartition
	var p *writtenPartition
	return slices.DeleteFunc(changes, func(c change) bool {
		if p == nil || c.record.Origin.TopicPartition != tp {
			tp = c.record.Origin.TopicPartition
			p = partitions[tp]
		}
		return p.stored.covers(c.record)
	}), nil
}

// storeProgress updates the entries of the partitions at the end of a transaction.
func (s *sink) storeProgress(ctx context.Context, partitions writtenPartitions) error {
	var entries []entry
	for tp, p := range partitions {
		last := p.last.Origin.Offset
		next := progress{Lineage: p.lineage, Next: last + 1, Epoch: p.last.LeaderEpoch}
		// A repetition can end before the stored offset.
		if last < p.stored.Next && p.last.LeaderEpoch <= p.stored.Epoch {
			next = p.stored
			next.Rejected = slices.DeleteFunc(next.Rejected, func(offset int64) bool { return offset <= last })
		}
		for r := range s.rejected {
			if r.Origin.TopicPartition == tp {
				next.Rejected = append(next.Rejected, r.Origin.Offset)
			}
		}
		slices.Sort(next.Rejected)
		content, _ := json.Marshal(next) // it has only strings and numbers
		entries = append(entries, entry{target: s.env.Connector, id: p.id, content: string(content)})
	}
	if entries == nil {
		return nil
	}
	return s.writeEntries(ctx, kindOffset, entries...)
}
