package format

import (
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file defines the name of a marker such as ottla-synced-500.deleted: an empty file in a partition's directory
// which records that the segments were synced up to offset 500. A log creates it when a directly synced write follows
// writes that went through the write-ahead journal. If a faulty disk loses all these writes, the journal restores the
// earlier writes, and only the marker shows that the log was longer. See journal_mark.go in package storage.

const syncedPrefix = "ottla-synced-"

// SyncedName returns the name of the marker for the offset end. The suffix .deleted makes Apache Kafka, and releases
// that do not know the marker, remove it when they open the log. They might otherwise truncate the log and leave a
// marker that wrongly shows a loss.
func SyncedName(end model.Offset) string {
	return syncedPrefix + strconv.FormatInt(int64(end), 10) + DeletedSuffix
}

// ParseSynced returns the offset in a name from SyncedName.
func ParseSynced(name string) (end model.Offset, ok bool) {
	rest, ok := strings.CutPrefix(name, syncedPrefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSuffix(rest, DeletedSuffix), 10, 64)
	return model.Offset(n), err == nil && SyncedName(model.Offset(n)) == name
}
