package quorum

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file encodes Raft entries as Kafka record batches, which lets the Raft log reuse the storage engine of ordinary
// partitions. A new leader may tell a follower to drop everything after entry 7, and the storage engine truncates only
// between batches. Each entry is therefore stored as one batch with one record:
//
//	base offset = index − 1, leader epoch = term
//	key   null for a normal entry, else one byte: the entry's type
//	value the entry's data, null for none
//
// The data of a normal entry is the consecutive Kafka record batches to append to the metadata log,
// with their final offsets. The entry with which a new leader starts its term has no data.

// appendEntry appends the encoding of one entry to dst. It resets and uses b.
func appendEntry(dst []byte, b *batch.Builder, e *pb.Entry, now int64) ([]byte, error) {
	if e.GetTerm() > 1<<31-1 {
		return dst, fmt.Errorf("raft term %d is too large for a leader epoch", e.GetTerm())
	}
	// Raft counts entries from 1, and a log counts offsets from 0.
	b.Reset(batch.Plain(model.Offset(e.GetIndex())-1, model.Epoch(e.GetTerm())))
	var key []byte
	if e.GetType() != pb.EntryNormal {
		key = []byte{byte(e.GetType())}
	}
	data := e.GetData()
	if len(data) == 0 {
		data = nil
	}
	b.Add(now, key, data)
	out, err := b.Build()
	if err != nil {
		return dst, fmt.Errorf("raft entry %d of %d bytes: %w", e.GetIndex(), len(data), err)
	}
	return append(dst, out...), nil
}

// decodeEntry decodes one entry. The entry's data is a copy.
func decodeEntry(c *batch.Codecs, b batch.Batch) (*pb.Entry, error) {
	var e *pb.Entry
	for r, err := range c.Records(b, int64(len(b))) {
		if err != nil {
			return nil, fmt.Errorf("raft entry at offset %d: %w", b.BaseOffset(), err)
		}
		if e != nil || len(r.Key) > 1 || b.LeaderEpoch() < 0 {
			return nil, fmt.Errorf("%w: the batch at offset %d of the raft log does not contain exactly one entry",
				ErrCorrupt, b.BaseOffset())
		}
		e = &pb.Entry{Index: new(uint64(r.Offset) + 1), Term: new(uint64(b.LeaderEpoch())), Type: pb.EntryNormal.Enum()}
		if len(r.Key) == 1 {
			e.Type = pb.EntryType(r.Key[0]).Enum()
		}
		if len(r.Value) > 0 {
			e.Data = append([]byte(nil), r.Value...)
		}
	}
	if e == nil {
		return nil, fmt.Errorf("%w: the batch at offset %d of the raft log has no entry", ErrCorrupt, b.BaseOffset())
	}
	return e, nil
}

// eachBatch calls f for each of the consecutive batches in data, after checking its length and
// checksum.
func eachBatch(data []byte, f func(batch.Batch) error) error {
	for b, err := range batch.All(data) {
		if err != nil {
			return tailError(b, err)
		}
		if err := b.Check(); err != nil {
			return err
		}
		if err := f(b); err != nil {
			return err
		}
	}
	return nil
}

// tailError returns the error for the tail that batch.All has reported in stored data. Only a fetch response
// may end inside a batch, so here that is corruption.
func tailError(tail batch.Batch, err error) error {
	if errors.Is(err, batch.ErrShort) {
		return fmt.Errorf("%w: %w", ErrCorrupt, tail.Check())
	}
	return err
}
