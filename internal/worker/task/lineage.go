package task

import (
	"crypto/rand"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
)

// A sink can store its offsets in its target, to skip the records that it gets again after a crash. But it must write
// them again after a user has reset its offsets, and in both cases the task just starts at an earlier offset. The
// difference is in the offset's metadata, which a crash keeps and a reset erases. So the worker keeps a random ID there,
// the lineage, and the sink stores that ID with its own offset.

// lineageLength is the number of characters of a lineage, each with five random bits.
const lineageLength = 12

// Lineage returns an ID that stays the same until a tool sets or deletes the group's offset of a partition. It first
// commits a new ID. The result is empty if the offset cannot have one. Lineage may be called only by the goroutine of a
// running Put.
func (s *sink) Lineage(tp connect.TopicPartition) (string, error) {
	l := s.audit.losses
	p := s.audit.partitions[tp]
	if l == nil || p == nil {
		return "", nil
	}
	committed := func() string {
		ledger, _ := loss.Open(p.metadata, 0)
		return ledger.Lineage
	}
	if id := committed(); id != "" {
		return id, nil
	}
	l.startLineages()
	if err := s.commit(); err != nil {
		return "", fmt.Errorf("cannot commit the offset of %v before its first write: %w", tp, err)
	}
	return committed(), nil
}

// startLineages gives a lineage to each partition that has none, so that one commit stores them all.
func (l *losses) startLineages() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.partitions {
		if p.Lineage == "" {
			p.Lineage = rand.Text()[:lineageLength]
		}
	}
}
