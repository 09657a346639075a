package broker

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/integrity"
	"ottla.dev/ottla/internal/storage"
)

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
		if x.Refill > in.End {
			in.Lost = append(in.Lost, [2]model.Offset{in.End, x.Refill})
		}
	}
	return in
}

// Integrity reports the state of a replica's log, or nil if there is no such replica here or it is offline
// for another reason than a missing log directory.
func (b *Broker) Integrity(tp model.TopicPartition) *integrity.Report {
	switch p := b.partition(tp); {
	case p == nil:
	case p.Log() != nil:
		return integrityOf(p.Log())
	case p.awaitsDir():
		return new(integrity.OfMissingDir())
	}
	return nil
}
