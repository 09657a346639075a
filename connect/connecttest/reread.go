package connecttest

import (
	"context"

	"ottla.dev/ottla/connect"
)

// RereadingTask is a SinkTask that is also a connect.Rereader.
type RereadingTask struct {
	SinkTask
	Log      []*connect.SinkRecord // of all partitions
	LogStart int64                 // of each partition
}

// Reread implements connect.Rereader.
func (t *RereadingTask) Reread(
	_ context.Context, partition connect.TopicPartition, from, to int64, each func(*connect.SinkRecord) error,
) (logStart int64, _ error) {
	for _, r := range t.Log {
		if r.Origin.TopicPartition != partition || r.Origin.Offset < max(from, t.LogStart) || r.Origin.Offset >= to {
			continue
		}
		if err := each(r); err != nil {
			return t.LogStart, err
		}
	}
	return t.LogStart, nil
}
