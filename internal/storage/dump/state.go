package dump

import (
	"fmt"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/text/human"
)

// This file prints the small state files of a log directory for `ottla dump`: producer snapshots, checkpoints,
// partition.metadata, meta.properties and the clean shutdown marker. Most of them are text, but they are parsed by
// package format instead of being copied to the output, so that a file which a node could not read is reported as
// corrupt.

// producers prints a producer snapshot.
func (d *dumper) producers(path string, size int64) error {
	what := "producers"
	if base, ok := format.BaseOf(path); ok {
		what = fmt.Sprintf("producers below offset %d", base)
	}
	if err := d.heading(what, size); err != nil {
		return err
	}
	n := 0
	for e, err := range format.InspectProducers(d.fs, path) {
		if err == nil {
			n++
			err = d.emit(1, "producer", newProducerRow(e))
		}
		if err := d.reportCorruption(err); err != nil {
			return err
		}
	}
	if n == 0 && !d.corrupt {
		return d.note("no producers")
	}
	return nil
}

type producerRow struct {
	ID               int64 `json:"id"`
	Epoch            int16 `json:"epoch"`
	LastSequence     int32 `json:"last_sequence"`
	LastOffset       int64 `json:"last_offset"`
	OffsetDelta      int32 `json:"offset_delta"`
	Timestamp        int64 `json:"timestamp"`
	CoordinatorEpoch int32 `json:"coordinator_epoch"`
	TxnStart         int64 `json:"transaction_first_offset"`
}

func newProducerRow(e format.ProducerEntry) producerRow {
	return producerRow{
		e.Producer.ID, e.Producer.Epoch, e.LastSequence, int64(e.LastOffset), e.OffsetDelta, e.Timestamp,
		e.CoordinatorEpoch, int64(e.TxnStart),
	}
}

func (r producerRow) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "producer %d epoch %d: ", r.ID, r.Epoch)
	if r.LastOffset >= 0 {
		fmt.Fprintf(&b, "last batch %s, sequence up to %d",
			formatRange(r.LastOffset-int64(r.OffsetDelta), r.LastOffset), r.LastSequence)
	} else {
		b.WriteString("no batch in this epoch")
	}
	fmt.Fprintf(&b, ", %s", human.Time(r.Timestamp))
	if r.CoordinatorEpoch >= 0 {
		fmt.Fprintf(&b, ", coordinator epoch %d", r.CoordinatorEpoch)
	}
	if r.TxnStart >= 0 {
		fmt.Fprintf(&b, ", transaction open since offset %d", r.TxnStart)
	}
	return b.String()
}

// epochs prints a leader-epoch-checkpoint file.
func (d *dumper) epochs(path string, size int64) error {
	if err := d.heading("leader epochs", size); err != nil {
		return err
	}
	list, err := format.InspectEpochs(d.fs, path)
	if err != nil {
		return d.reportCorruption(err)
	}
	for _, e := range list {
		if err := d.emit(1, "epoch", epochRow{int32(e.Epoch), int64(e.Start)}); err != nil {
			return err
		}
	}
	if len(list) == 0 {
		return d.note("none")
	}
	return nil
}

type epochRow struct {
	Epoch int32 `json:"epoch"`
	Start int64 `json:"start_offset"`
}

func (r epochRow) text() string { return fmt.Sprintf("epoch %d begins at offset %d", r.Epoch, r.Start) }

// offsets prints one of the offset checkpoint files of a log directory.
func (d *dumper) offsets(path string, size int64) error {
	// The four checkpoints have the same format, so only the file name tells what the offsets mean.
	what := map[string]string{
		"recovery-point-offset-checkpoint": "recovery points: records below these offsets are flushed to disk",
		"replication-offset-checkpoint":    "high watermarks: records below these offsets are on all in-sync replicas",
		"log-start-offset-checkpoint":      "log start offsets: records below these offsets are deleted",
		"cleaner-offset-checkpoint":        "cleaner offsets: records below these offsets have been compacted",
	}[filepath.Base(path)]
	if err := d.heading(what, size); err != nil {
		return err
	}
	list, err := format.InspectOffsets(d.fs, path)
	if err != nil {
		return d.reportCorruption(err)
	}
	for _, o := range list {
		if err := d.emit(1, "offset", offsetRow{o.Topic, o.Partition, int64(o.Offset)}); err != nil {
			return err
		}
	}
	if len(list) == 0 {
		return d.note("none")
	}
	return nil
}

type offsetRow struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (r offsetRow) text() string {
	return fmt.Sprintf("%s-%d: offset %d", r.Topic, r.Partition, r.Offset)
}

// topicID prints a partition.metadata file.
func (d *dumper) topicID(path string, size int64) error {
	if err := d.heading("topic id of the partition", size); err != nil {
		return err
	}
	id, err := format.InspectTopicID(d.fs, path)
	if err != nil {
		return d.reportCorruption(err)
	}
	return d.emit(1, "topic", topicRow{id.String()})
}

type topicRow struct {
	TopicID string `json:"topic_id"`
}

func (r topicRow) text() string { return "topic id " + r.TopicID }

// meta prints a meta.properties file.
func (d *dumper) meta(path string, size int64) error {
	if err := d.heading("identity of the log directory", size); err != nil {
		return err
	}
	m, err := format.InspectMeta(d.fs, path)
	if err != nil {
		return d.reportCorruption(err)
	}
	return d.emit(1, "meta", metaRow{int32(m.NodeID), m.ClusterID.String(), m.DirectoryID.String()})
}

type metaRow struct {
	NodeID      int32  `json:"node_id"`
	ClusterID   string `json:"cluster_id"`
	DirectoryID string `json:"directory_id"`
}

func (r metaRow) text() string {
	return fmt.Sprintf("node %d of cluster %s, directory %s", r.NodeID, r.ClusterID, r.DirectoryID)
}

// clean prints a .kafka_cleanshutdown file.
func (d *dumper) clean(path string, size int64) error {
	if err := d.heading("the log directory was shut down cleanly", size); err != nil {
		return err
	}
	epoch, err := format.InspectClean(d.fs, path)
	if err != nil {
		return d.reportCorruption(err)
	}
	return d.emit(1, "clean", cleanRow{int64(epoch)})
}

type cleanRow struct {
	BrokerEpoch int64 `json:"broker_epoch"`
}

func (r cleanRow) text() string {
	if r.BrokerEpoch < 0 {
		return "the broker epoch is not recorded"
	}
	return fmt.Sprintf("by the broker that had epoch %d", r.BrokerEpoch)
}
