package postgres

import (
	"maps"
	"strings"
)

// This file finds the partitions that have taken rows out of a table that is published through its
// root. The stream shows nothing when one is dropped, detached or truncated.

// partStamp identifies a partition's storage and its attachment to the root.
type partStamp struct {
	File  uint32 `json:"file,omitempty"`  // relfilenode, which TRUNCATE replaces; 0 if it is unknown
	Links uint32 `json:"links,omitempty"` // the sum of the transactions that attached it and its ancestors
	// FirstXID replaces Links for a partition that only the stream has shown. It is the transaction of
	// its first change.
	FirstXID uint32 `json:"firstXid,omitempty"`
}

// withPart returns the topic map after a change of a partition that was sent under its root's name.
func (l *topicMap) withPart(root string, part, xid uint32) *topicMap {
	if _, known := l.Topics[root].Stamps[part]; known {
		return l
	}
	return l.withTopic(root, func(topic *topicState) {
		stamps := map[uint32]partStamp{part: {File: part, FirstXID: xid}} // a table's first file has its OID
		maps.Copy(stamps, topic.Stamps)
		topic.Stamps = stamps
	})
}

// withRootTruncated returns the topic map after the truncate event of a table, which gives each of its
// partitions a new file. A table that is not synced yet has no stamps, but its catalog sync needs the transaction too.
func (l *topicMap) withRootTruncated(root string, xid uint32) *topicMap {
	if topic := l.Topics[root]; len(topic.Stamps) == 0 && topic.Origin != originCreated {
		return l
	}
	return l.withTopic(root, func(topic *topicState) {
		topic.TruncatedXID = xid
		topic.Stamps = maps.Clone(topic.Stamps)
		for part, stamp := range topic.Stamps {
			stamp.File = 0
			topic.Stamps[part] = stamp
		}
	})
}

// syncStamps records a table's partitions, and reports whether an earlier one may have lost rows.
// VACUUM FULL and CLUSTER cannot be told from TRUNCATE.
func (s catalogSync) syncStamps(topic *topicState, root tableInfo) (lost bool) {
	stamps := map[uint32]partStamp{}
	for _, leaf := range s.published.descendants[root.oid] {
		earlier, known := topic.Stamps[leaf.oid]
		stamp := partStamp{File: leaf.file}
		attachedLater := false
		for _, t := range append([]tableInfo{leaf}, s.published.ancestors(leaf)...) {
			if t.oid == root.oid {
				break
			}
			stamp.Links += t.attachedXID
			attachedLater = attachedLater || follows(t.attachedXID, earlier.FirstXID)
		}
		stamps[leaf.oid] = stamp
		sameFile := earlier.File == leaf.file || earlier.File == 0 && leaf.alteredXID == topic.TruncatedXID
		sameLinks := earlier.Links == stamp.Links || earlier.FirstXID != 0 && !attachedLater
		lost = lost || known && (!sameFile || !sameLinks)
	}
	for part := range topic.Stamps {
		_, remains := stamps[part]
		lost = lost || !remains
	}
	topic.TruncatedXID = 0
	topic.Stamps = nil // as it is after an empty map has been stored
	if len(stamps) > 0 {
		topic.Stamps = stamps
	}
	return lost
}

// hasNewFile reports whether a partition was rewritten or truncated between two catalog syncs.
func hasNewFile(earlier, current map[uint32]partStamp) bool {
	for part, stamp := range current {
		if file := earlier[part].File; file != 0 && file != stamp.File {
			return true
		}
	}
	return false
}

// fileOrigin is where a table has got its file from since the last catalog sync.
type fileOrigin int

const (
	fileUnchanged fileOrigin = iota
	fileOfRewrite
	fileOfTruncator // a transaction whose truncation the stream has had, and which may have rewritten the table too
)

// syncFile records the file of a table without partitions as its only stamp, if it can be made unlogged: the server
// rejects that for one that a publication lists.
func syncFile(topic topicState, t tableInfo, srv *server) (topicState, fileOrigin) {
	earlier, known := topic.Stamps[t.oid]
	truncated := earlier.File == 0 && t.alteredXID == topic.TruncatedXID
	topic.Stamps = nil
	topic.TruncatedXID = 0
	if topic.Member == 0 || srv.listed[t.oid].oid != 0 || !strings.Contains(srv.operations, "t") {
		return topic, fileUnchanged
	}
	topic.Stamps = map[uint32]partStamp{t.oid: {File: t.file}}
	switch {
	case !known, earlier.File == t.file:
		return topic, fileUnchanged
	case truncated:
		return topic, fileOfTruncator
	}
	return topic, fileOfRewrite
}

// follows reports whether a transaction ID is later than another. IDs wrap around.
func follows(xid, other uint32) bool { return xid != other && xid-other < 1<<31 }
