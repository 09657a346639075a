package restore

import (
	"context"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/tier/point"
)

// Verify reads a whole point, and returns its damage. Unlike point.Reader.Verify, it adds the transactions whose
// outcome the damage hides. progress may be nil.
func Verify(ctx context.Context, r *point.Reader, progress Progress) ([]point.Damage, error) {
	v := &verification{
		source: &source{Reader: r, codecs: batch.NewCodecs()},
		meter:  &meter{total: r.Point.Bytes + r.Point.TieredBytes, report: progress},
		open:   map[model.TopicPartition]map[int64]offsetRange{},
	}
	damage, err := r.Inspect(ctx, v.visit)
	if err != nil {
		return nil, err
	}
	v.state.losePartitions(damage)
	for tp, open := range v.open {
		for producerID, txn := range open {
			if _, hiddenBy := v.state.outcome(producerID, tp); hiddenBy != nil {
				v.lostTxns = append(v.lostTxns, lostTransaction(tp, producerID, txn.start, txn.end, *hiddenBy))
			}
		}
	}
	v.state.name(v.lostTxns)
	return point.SortDamage(append(damage, v.lostTxns...)), nil
}

type offsetRange struct{ start, end model.Offset }

type verification struct {
	source *source
	meter  *meter
	state  transactions
	// open has, by producer ID, the offsets from the start of each open transaction to the end of its partition.
	open     map[model.TopicPartition]map[int64]offsetRange
	lostTxns []point.Damage
}

func (v *verification) visit(p point.Partition, chunk point.Chunk) error {
	v.meter.add(chunk.Size())
	if p.Topic == model.TxnTopic {
		return v.state.apply(v.source, p.Index, chunk)
	}
	open := v.open[p.Name()]
	if open == nil {
		open = map[int64]offsetRange{}
		v.open[p.Name()] = open
	}
	if chunk.MayHideMarker {
		for producerID, txn := range open {
			v.lostTxns = append(v.lostTxns, lostTransaction(p.Name(), producerID, txn.start, chunk.Damage.Start, *chunk.Damage))
		}
		clear(open)
	}
	for _, b := range chunk.Batches {
		producerID := b.Producer().ID
		_, started := open[producerID]
		switch {
		case b.Control():
			delete(open, producerID)
		case b.Transactional() && !started:
			open[producerID] = offsetRange{max(b.BaseOffset(), p.Start), p.End}
		}
	}
	return nil
}
