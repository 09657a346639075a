package sql

import (
	"bytes"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Start is where the rows of an emptied table begin in its topic. Spark's overwrite drops a table and creates it again,
// and dbt truncates a seed before it loads the rows. Both expect an empty table, but no SQL statement deletes the
// records of a table, because the topic may have other readers. So the table keeps the topic's end offsets of that
// moment, and its scans skip all earlier records.
//
// An unclean leader election that truncates the log below an offset would also hide the next records up to that offset.
// Emptying the table again corrects that.
type Start struct {
	TopicID []byte          `json:"topic_id"`
	Offsets map[int32]int64 `json:"offsets"` // by partition; a partition that was added later has none
}

// In returns the offsets for the topic that has the table's name now. It returns nil if s is nil, or if the topic has
// been deleted and created again, so that all its records are new.
func (s *Start) In(topicID [16]byte) map[int32]int64 {
	if s == nil || !bytes.Equal(s.TopicID, topicID[:]) {
		return nil
	}
	return s.Offsets
}

// storeStart puts the offsets into the plan of a persistent query, whose runners read each topic from its beginning.
func (s *scan) storeStart() {
	// The reader's mark has the topic's present ID.
	if reader, ok := s.reader.(MarkReader); ok && s.emptied != nil {
		s.startOffsets = s.emptied.In(reader.Mark().TopicID)
	}
}

// fromStart drops the records of one partition that precede the table's start.
func (s *scan) fromStart(records []*kgo.Record) []*kgo.Record {
	for len(records) > 0 && records[0].Offset < s.startOffsets[records[0].Partition] {
		records = records[1:]
	}
	return records
}
