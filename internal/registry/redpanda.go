package registry

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Every node of Redpanda's registry writes to the topic, and puts the offset that it expects into the key, as "seq".
// Say two nodes register a schema at once, both with seq 5 and the ID 3. The record that lands at offset 6 has lost the
// collision: Redpanda ignores it, and its node tries again with the ID 4.
//
// Comparing seq with the offset, as Redpanda does, would drop every schema of a topic that MirrorMaker has copied to
// other offsets. So a collisionFilter counts records instead, which gives the same result in the original and a copy.

// A collisionFilter finds the records that Redpanda ignores. It must see the records of a topic in order.
type collisionFilter struct {
	// lastSeq is the seq of the last accepted record.
	lastSeq int64
	// nextSeq is the lowest offset that the next record can have had in the original topic.
	nextSeq int64
	// nextOffset follows the last counted record in this topic.
	nextOffset int64
	// winners has the key of the accepted record for each seq.
	winners map[int64]string
	// seen has the counted records. MirrorMaker copies some again after a restart.
	seen map[digest]bool
	// unconfirmed has the keys of the last accepted records, if their seq is an offset at which this topic has no
	// record of Redpanda. Either compaction has removed a winner there, or the topic is a copy.
	unconfirmed [][]byte
}

func newCollisionFilter() *collisionFilter {
	return &collisionFilter{winners: map[int64]string{}, seen: map[digest]bool{}}
}

// check reports whether a record takes effect. It also returns the keys of accepted records that have turned out to
// have lost a collision.
func (f *collisionFilter) check(r *kgo.Record) (isValid bool, revoked [][]byte) {
	var key recordKey
	if json.Unmarshal(r.Key, &key) != nil || key.Seq == nil {
		return true, nil
	}
	seq := *key.Seq
	if r.Attrs.IsTransactional() {
		// The writer is not Redpanda. It is an exactly-once copy, or a release of Ottla that kept Redpanda's keys in
		// a soft deletion or a restore. A restore changes the order, so only a second use of a seq shows a collision.
		return isTombstone(r.Value) || f.claim(seq, r.Key), nil
	}
	sum := sha256.Sum256(slices.Concat(r.Key, r.Value))
	if f.seen[sum] {
		return false, nil
	}
	f.seen[sum] = true
	// In a copy, a loser can land on the offset of its seq. But a stray record with a high seq must not turn all later
	// records of the original topic into losers.
	followsStray := seq < f.lastSeq && f.winners[seq] == ""
	isInPlace := seq == r.Offset && (seq >= f.nextSeq || followsStray)
	isSeqVacant := f.nextOffset <= seq && seq < r.Offset
	f.nextOffset = r.Offset + 1
	switch {
	case isTombstone(r.Value): // it has the key of the record that it deletes
		f.nextSeq++
		return true, nil
	case f.winners[seq] == string(r.Key) && isSoftDeletion(r.Value): // Ottla's, copied without its transaction
		return true, nil
	case seq < f.nextSeq && !isInPlace:
		f.nextSeq++
		return false, nil
	case isInPlace: // so the topic has the original offsets
		revoked = f.unconfirmed
		f.unconfirmed = nil
	case isSeqVacant:
		f.unconfirmed = append(f.unconfirmed, slices.Clone(r.Key))
	default:
		f.unconfirmed = nil
	}
	f.lastSeq = seq
	f.nextSeq = seq + 1
	f.winners[seq] = string(r.Key)
	return true, revoked
}

// claim reports whether a key is the first with its seq.
func (f *collisionFilter) claim(seq int64, key []byte) bool {
	if f.winners[seq] == "" {
		f.winners[seq] = string(key)
	}
	return f.winners[seq] == string(key)
}

func isSoftDeletion(value []byte) bool { return decodeMembers(value)["deleted"] == true }

// applyFiltered is apply for a record of the topic.
func (s *state) applyFiltered(f *collisionFilter, r *kgo.Record) error {
	isValid, revoked := f.check(r)
	for _, key := range revoked {
		s.revoke(key)
	}
	if !isValid {
		s.ignore(r.Key, r.Value)
		return errors.New("the seq in its key shows that it has collided with an earlier record, or repeats one")
	}
	return s.apply(r.Key, r.Value)
}

// revoke removes the version or setting that a record has created. If Redpanda has other records of it, the record was
// only a change, which its node has repeated.
func (s *state) revoke(rawKey []byte) {
	var key recordKey
	if json.Unmarshal(rawKey, &key) == nil && slices.Equal(s.spellings[key.own()], []string{string(rawKey)}) {
		_ = s.apply(rawKey, nil) // a tombstone with a valid key cannot fail
	}
}

// ignore notes the key of a record without effect, so that a permanent deletion removes that record too. It also
// reserves the record's ID: if the ID topic has counted it, a lower highest ID would look like a loss of records.
func (s *state) ignore(rawKey, value []byte) {
	var key recordKey
	var schema struct{ ID int }
	if json.Unmarshal(rawKey, &key) == nil && json.Unmarshal(value, &schema) == nil {
		s.noteSpelling(key.own(), rawKey, true)
		if schema.ID > 0 {
			s.highestID.raise(highestIDs{contextOf(key.Subject): schema.ID})
		}
	}
}
