package broker

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/integrity"
	"ottla.dev/ottla/internal/storage"
)

func integrityOf(log *storage.Log) *integrity.Report {
	const epochs = 64
	in := &integrity.Report{Start: log.StartOffset(), End: log.EndOffset(), Epochs: log.EpochStarts(epochs)}
	if dir := log.Quarantine(); dir != "" {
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

// Integrity reports the state of a replica's log, or nil if there is no such log here.
func (b *Broker) Integrity(tp model.TopicPartition) *integrity.Report {
	if p := b.partition(tp); p != nil && p.Log() != nil {
		return integrityOf(p.Log())
	}
	return nil
}
