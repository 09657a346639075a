package sim

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage/dump"
	"ottla.dev/ottla/internal/storage/format"
)

// noteChangeLocked writes a partition's metadata to the journal if it is newer than the last one.
func (b *history) noteChangeLocked(p part, meta *image.Partition) {
	if meta.PartitionEpoch <= b.noted[p] {
		return
	}
	b.noted[p] = meta.PartitionEpoch
	b.w.log.line(fmt.Sprintf("metadata %s version=%d epoch=%d leader=%d isr=%v eligible=%v",
		p, meta.PartitionEpoch, meta.LeaderEpoch, meta.Leader, meta.ISR, meta.ELR))
}

// noteRecords writes the records of every replica to the journal. The nodes' logs do not show what
// they stored.
func (w *world) noteRecords() {
	parts := append(w.parts(), part{model.TxnTopic, 0}, part{model.TxnTopic, 1}, part{"lossy", 0}, part{txnTopic, 0})
	codecs := batch.NewCodecs()
	for _, p := range parts {
		for _, h := range w.hosts {
			for _, b := range w.batches(h.disk, p) {
				w.log.line(fmt.Sprintf("stored %s on=%d offset=%d epoch=%d producer=%v time=%dms %v",
					p, h.id, b.BaseOffset(), b.LeaderEpoch(), b.Producer(),
					b.MaxTimestamp()-w.log.start.UnixMilli(), describeRecords(codecs, p, b.Batch)))
			}
		}
	}
}

// describeRecords returns a short description of each record of a batch.
func describeRecords(codecs *batch.Codecs, p part, b batch.Batch) (all []string) {
	if b.Control() {
		kind, coordinatorEpoch, _ := format.ParseMarker(codecs, b)
		return []string{fmt.Sprintf("%v by coordinator epoch %d", kind, coordinatorEpoch)}
	}
	for r, err := range codecs.Records(b, 0) {
		if err != nil {
			return append(all, err.Error())
		}
		if decoded, ok := dump.DecodeCoordinatorRecord(p.topic, r.Key, r.Value); ok && decoded.Value != nil {
			all = append(all, decoded.Key, *decoded.Value)
		} else {
			all = append(all, fmt.Sprintf("%.16q", r.Value))
		}
	}
	return all
}
