// Package erasure stores which records have been erased, and defines the operations that erase them. It is pure.
//
// A client finds one person's records, in whatever format they have, and sends their topic IDs, leader epochs and
// offsets as an [Erasure]. The controller adds it to the metadata (stored.go), where it stays for as long as its topics
// exist. From then on each broker leaves these records out of every fetch, and removes them from its files in the
// background. A [Receipt] lists each place that can have their bytes (receipt.go).
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/erasure ./internal/node -run Eras
package erasure

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// AddOperation takes an Erasure, and needs Delete on its topics. It returns an Added once no running broker serves
	// the records any more. It may be repeated, and an erasure beyond the limits is sent in parts (Erasure.Split).
	AddOperation = "erasure.add"
	// ListOperation takes a ListRequest, and responds with a List.
	ListOperation = "erasure.list"
	// ReceiptOperation takes a ReceiptRequest, and responds with a Receipt. It needs Describe on the erasure's topics.
	ReceiptOperation = "erasure.receipt"

	// MaxRanges keeps one request within one batch of the metadata log.
	MaxRanges = 10_000
	// MaxPartitions does the same for the keys of its records.
	MaxPartitions = 1000
	// MaxStoredBytes limits what all erasures may add to the metadata. A record takes about six bytes.
	MaxStoredBytes = 128 << 20
)

// ID identifies an erasure, such as 20270109T134000Z-3fa9c2d1. It has no room for personal data.
type ID string

const idTime = "20060102T150405Z"

// NewID returns the ID of an erasure that starts at a time.
func NewID(at time.Time, random uint32) ID {
	return ID(fmt.Sprintf("%s-%08x", at.UTC().Format(idTime), random))
}

// Time returns when the erasure started, by the clock of its client. valid is false unless NewID has returned the ID.
func (id ID) Time() (at time.Time, valid bool) {
	stamp, suffix, _ := strings.Cut(string(id), "-")
	at, _ = time.Parse(idTime, stamp)
	var random uint32
	_, _ = fmt.Sscanf(suffix, "%x", &random) // the comparison covers both failures
	return at, NewID(at, random) == id
}

// An Erasure is the records that one command has erased, or a part of them.
type Erasure struct {
	ID         ID          `json:"id"`
	Partitions []Partition `json:"partitions"`
}

// Partition has the records of an erasure in one partition.
type Partition struct {
	TopicID model.UUID `json:"topic_id"`
	// Topic is the topic's current name. It is set only in what is read from the metadata, and is never stored.
	Topic  string         `json:"topic,omitempty"`
	Index  int32          `json:"partition"`
	Ranges []erased.Range `json:"ranges"`
	// CompactBelow is for a compacted topic, in which a replica can still have older values of the erased keys that the
	// leader has compacted away, and that the client has therefore not found. Each replica compacts its log below this
	// offset, which must be beyond the keys' newest records or tombstones.
	CompactBelow model.Offset `json:"compact_below,omitempty"`
	// Tombstones are the tombstones that the command has written. They have the erased keys, but consumers must read
	// them first, so a later request adds them to Ranges. By then compaction may have left them only in backups.
	Tombstones []erased.Range `json:"tombstones,omitempty"`
}

// Name returns the partition's name, if Topic is set.
func (p Partition) Name() model.TopicPartition {
	return model.TopicPartition{Topic: p.Topic, Partition: p.Index}
}

// Set returns the partition's ranges as a set.
func (p Partition) Set() erased.Set { return erased.New(p.Ranges...) }

// Records returns the number of erased offsets.
func (e Erasure) Records() (n int64) {
	for _, p := range e.Partitions {
		n += p.Set().Len()
	}
	return n
}

// Check returns an error if an erasure is malformed, or too large for one request.
func (e Erasure) Check() error {
	if _, valid := e.ID.Time(); !valid {
		return fmt.Errorf("%.40q is not the ID of an erasure", e.ID)
	}
	ranges := 0
	for _, p := range e.Partitions {
		ranges += len(p.Ranges) + len(p.Tombstones)
		for _, r := range slices.Concat(p.Ranges, p.Tombstones) {
			if r.First < 0 || r.End <= r.First || r.Epoch < model.NoEpoch {
				return fmt.Errorf("the offsets %d to %d in leader epoch %d are invalid", r.First, r.End-1, r.Epoch)
			}
		}
	}
	switch {
	case ranges == 0:
		return errors.New("the erasure has no records")
	case ranges > MaxRanges || len(e.Partitions) > MaxPartitions:
		return fmt.Errorf("a request can erase up to %d ranges of offsets in %d partitions", MaxRanges, MaxPartitions)
	}
	return nil
}

// Split divides an erasure into parts that each fit one request.
func (e Erasure) Split() (parts []Erasure) {
	room := 0
	take := func(rest *[]erased.Range) []erased.Range {
		taken := (*rest)[:min(room, len(*rest))]
		*rest = (*rest)[len(taken):]
		room -= len(taken)
		return taken
	}
	for _, p := range e.Partitions {
		ranges := p.Set().Ranges()
		tombstones := erased.New(p.Tombstones...).Ranges()
		for len(ranges)+len(tombstones) > 0 {
			if room == 0 || len(parts[len(parts)-1].Partitions) == MaxPartitions {
				parts = append(parts, Erasure{ID: e.ID})
				room = MaxRanges
			}
			part := Partition{TopicID: p.TopicID, Index: p.Index, CompactBelow: p.CompactBelow}
			part.Ranges = take(&ranges)
			part.Tombstones = take(&tombstones)
			last := &parts[len(parts)-1]
			last.Partitions = append(last.Partitions, part)
		}
	}
	return parts
}

// Added is the response of AddOperation.
type Added struct {
	// Away has the brokers that are down. Each applies the erasure before it serves again.
	Away []model.NodeID `json:"away,omitempty"`
}

// AddResult is the controller's response to ottlatag.AddErasure. Code is one of Kafka's error codes.
type AddResult struct {
	Code    int16  `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
}

// ListRequest selects erasures. The response has only the topics that the caller may describe.
type ListRequest struct {
	ID     ID       `json:"id,omitempty"`     // empty for all
	Topics []string `json:"topics,omitempty"` // empty for all
	// Unless is the Version of an earlier response to the same request. The response is then empty if nothing changed.
	Unless uint64 `json:"unless,omitempty"`
}

// List has erasures in the order of their IDs.
type List struct {
	Erasures []Erasure `json:"erasures,omitempty"`
	// Version is a checksum of the selected erasures, or 0 if there are none. It is the same on all brokers.
	Version uint64 `json:"version,omitempty"`
}

// Sets returns the erased records of each partition.
func (l List) Sets() map[model.TopicPartition]erased.Set {
	ranges := make(map[model.TopicPartition][]erased.Range)
	for _, e := range l.Erasures {
		for _, p := range e.Partitions {
			ranges[p.Name()] = append(ranges[p.Name()], p.Ranges...)
		}
	}
	sets := make(map[model.TopicPartition]erased.Set, len(ranges))
	for tp, list := range ranges {
		sets[tp] = erased.New(list...)
	}
	return sets
}
