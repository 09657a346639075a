package restore

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// Suppose that a backup ends at offset 100, and the cluster reached 150 before it was lost. A sink that has stored
// "done up to 150" in its database would skip the first 50 new records if the restored partition continued at 100.
// Leader epochs, producer IDs and schema IDs can get a second meaning in the same way.
//
// So a restore makes all these counters jump beyond any value that the old cluster can have reached. Package gap
// computes the new values (a Leap) from known values and their times (Readings). This file collects the readings,
// applies the Leap, and records the skipped offsets (gaps) in the metadata, so that they do not count as lag.

// planGaps chooses the Leap of a new restore, and adds the gaps to the metadata of the new cluster.
func (p *Plan) planGaps(ctx context.Context) (err error) {
	if p.Leap != nil && p.req.ReuseOffsets {
		return p.contradicted("it does not reuse offsets")
	}
	// A node that joins a restore uses the Leap that the first node has chosen.
	if !p.Joins && !p.req.ReuseOffsets {
		p.Leap = new(gap.LeapBeyond(append(p.found.readings(), p.readingAtPoint(ctx)), p.Created))
	}
	records := append(slices.Collect(p.New.Records()), p.gapRecords()...)
	if p.Leap != nil {
		p.raiseEpochs(records)
	}
	p.New, err = image.Load(snapshotOffset, snapshotEpoch, slices.Values(records))
	return err
}

// raiseEpochs raises the leader epochs to the Leap's epoch, both in the metadata records and in the plan.
func (p *Plan) raiseEpochs(records []record.Metadata) {
	for _, r := range records {
		if part, ok := r.(*record.PartitionRecord); ok {
			part.LeaderEpoch = max(part.LeaderEpoch, int32(p.Leap.LeaderEpoch))
		}
	}
	for i, part := range p.Partitions {
		p.Partitions[i].Epoch = max(part.Epoch, model.Epoch(p.Leap.LeaderEpoch))
	}
}

// readings returns the values at which earlier restores have started their clusters. The new cluster must pass the
// values of these clusters too.
func (s *Inventory) readings() (all []gap.Reading) {
	for _, t := range s.attempts {
		if t.Leap != nil {
			all = append(all, gap.Reading{Leap: *t.Leap, At: t.Created})
		}
	}
	return all
}

// readingAtPoint returns the highest value of each counter in the restore point.
func (p *Plan) readingAtPoint(ctx context.Context) gap.Reading {
	r := gap.Reading{At: p.Manifest.Time}
	r.ProducerID = p.Old.NextProducerID()
	r.SchemaID = int64(gap.FirstSchemaID(p.Old))
	for _, part := range p.Partitions {
		r.Offset = max(r.Offset, int64(part.End))
		r.LeaderEpoch = max(r.LeaderEpoch, int64(part.LeaderEpoch))
		if strings.HasPrefix(part.Topic, model.RegistryIDsPrefix) {
			r.SchemaID = max(r.SchemaID, p.highestSchemaID(ctx, part.Partition))
		}
	}
	return r
}

// highestSchemaID reads the highest ID from the ID topic of a schema registry (docs/formats/registry.md). Imported
// schemas may have higher IDs than the estimate from the elapsed time. Errors are ignored, because corruption must not
// stop the plan: the copy of the partition reports it.
func (p *Plan) highestSchemaID(ctx context.Context, part point.Partition) (highest int64) {
	note := func(r batch.Record) error {
		var value struct {
			HighestID int32 `json:"highestId"`
		}
		if json.Unmarshal(r.Value, &value) == nil {
			highest = max(highest, int64(value.HighestID))
		}
		return nil
	}
	for b, err := range p.source.Batches(ctx, part) {
		if err == nil {
			_ = p.source.eachRecord(b, note)
		}
	}
	return highest
}

// gapRecords returns the metadata records for the new gaps, the gaps that the old cluster already had, and the next
// producer and schema IDs.
func (p *Plan) gapRecords() (records []record.Metadata) {
	for _, part := range p.Partitions {
		// A mirror of another cluster's topic may list gaps that its log has not reached yet.
		gaps := gap.OfPartition(p.Old, part.Name()).Below(int64(part.End))
		if next := p.NextOffset(part); next > part.End {
			gaps = append(gaps, gap.Range{First: int64(part.End), End: int64(next)})
		}
		if gaps != nil {
			records = append(records, gap.Topic{part.Index: gaps}.Records(part.TopicID)...)
		}
	}
	schemaID := gap.FirstSchemaID(p.Old)
	if p.Leap != nil {
		schemaID = int(p.Leap.SchemaID)
		records = append(records, producerIDRecord(p.Leap.ProducerID))
	}
	if schemaID > 0 {
		records = append(records, gap.SchemaIDRecord(schemaID))
	}
	return records
}

// NextOffset returns the offset at which a partition continues. Nothing outside the cluster remembers the offsets of
// the internal topics, so they get no gap.
func (p *Plan) NextOffset(part Partition) model.Offset {
	if p.Leap == nil || model.InternalTopic(part.Topic) {
		return part.End
	}
	return model.Offset(p.Leap.Offset)
}

// firstFenceID returns the first of count producer IDs that are reserved for the restored transactional IDs, whose old
// producers they fence.
func (p *Plan) firstFenceID(count int) int64 {
	if p.Leap == nil {
		return p.Old.NextProducerID() + producerIDLeap
	}
	return p.Leap.ProducerID - int64(count)
}

// leaveGap moves the end of a completely restored log to NextOffset. The gap has the new leader epoch, so a consumer
// that has read lost records finds that the log was truncated (KIP-320).
func (p *Plan) leaveGap(a *appender, part Partition) error {
	a.epoch = part.Epoch
	a.skipTo(p.NextOffset(part))
	return a.flush()
}

// LeaveGap makes the copy continue beyond all offsets that the topic can have used. It is for a copy that takes the
// topic's name, by which other systems remember its offsets.
func (t *Topic) LeaveGap(ctx context.Context, store objstore.Store) error {
	found, err := NewInventory(ctx, store, t.source.Point.Cluster)
	if err != nil {
		return err
	}
	atPoint := gap.Reading{At: t.source.Point.Time}
	for _, part := range t.Partitions {
		atPoint.Offset = max(atPoint.Offset, int64(part.End))
	}
	next := gap.LeapBeyond(append(found.readings(), atPoint), time.Now()).Offset
	gaps := gap.Topic{}
	for _, part := range t.Partitions {
		gaps[part.Index] = append(t.Gaps[part.Index], gap.Range{First: int64(part.End), End: next})
	}
	t.setGaps(gaps)
	t.NextOffset = model.Offset(next)
	return nil
}

func (t *Topic) setGaps(gaps gap.Topic) {
	t.Gaps = gaps
	maps.Copy(t.Configs, gaps.Configs())
}
