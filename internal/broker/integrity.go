package broker

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/integrity"
	"ottla.dev/ottla/internal/storage"
)

// Before `ottla topic accept-loss` gives up records, it compares the partition's replicas to find out what each still
// has. This file describes one replica for that: its offsets, its recent leader epochs and its lost ranges. Package api
// sends the report in a tagged field of DescribeLogDirs.

func integrityOf(log *storage.Log) *integrity.Report {
	const epochs = 64
	in := &integrity.Report{Start: log.StartOffset(), End: log.EndOffset(), Epochs: log.EpochStarts(epochs)}
	if dir := log.Repair().Quarantine(); dir != "" {
		in.Quarantine = absolute(dir)
	}
	if x := log.Loss(); x != nil {
		for _, h := range x.Holes {
			in.Lost = append(in.Lost, [2]model.Offset{max(h.From, in.Start), h.To})
		}
		// A log that was truncated to be fetched again also lacks the offsets that it has not fetched yet.
		if x.Refill > in.End {
			in.Lost = append(in.Lost, [2]model.Offset{in.End, x.Refill})
		}
	}
	return in
}

// Integrity reports the state of a replica's log. A replica whose log directory is missing gets a report too, since its
// loss can be accepted. The result is nil if there is no such replica here, or its log is not open for another reason.
func (b *Broker) Integrity(tp model.TopicPartition) *integrity.Report {
	switch p := b.partition(tp); {
	case p == nil:
	case p.Log() != nil:
		in := integrityOf(p.Log())
		if from, found := b.guard.Conflict(asReplica{p}); found {
			in.ConflictFrom = &from
		}
		return in
	case p.awaitsDir():
		return new(integrity.OfMissingDir())
	}
	return nil
}
