package store

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Offset is the position of a source in one of its partitions. Both are JSON objects; a nil
// Offset deletes the position.
type Offset struct {
	Partition json.RawMessage `json:"partition"`
	Offset    json.RawMessage `json:"offset"`
}

// Offsets reads and writes a topic with the positions of source connectors. A record has a key such as
// ["files",{"filename":"a.txt"}] and a value such as {"position":120}.
//
// The same source partition can be spelled in several ways, such as {"a":1,"b":2} and {"b":2,"a":1}. Lookups use a
// canonical form, so a connector finds the offsets that a Java worker has written. Writes reuse the stored spelling, so
// that they replace the old record.
type Offsets struct {
	log
	// parent is the worker's offsets topic if this is a connector's own topic, and otherwise nil. The parent supplies
	// the offsets that the connector's topic lacks, and receives a copy of all writes.
	parent     *Offsets
	connectors map[string]map[string]storedOffset // by connector and canonical partition
}

type storedOffset struct {
	keys  []string // each spelling of the key that the topic holds
	value []byte

	// These locate the record of the value in the offsets topic.
	partition int32
	offset    int64
}

// OpenOffsets starts to read an offsets topic. parent is nil for the worker's topic. OpenOffsets does not call Sync,
// which would wait for the open transaction of a crashed task until that task's successor fences it.
func OpenOffsets(ctx context.Context, opts []kgo.Opt, t Topic, parent *Offsets) (*Offsets, error) {
	o := &Offsets{parent: parent, connectors: map[string]map[string]storedOffset{}}
	if err := o.open(ctx, opts, t.spec(), o.apply); err != nil {
		return nil, err
	}
	return o, nil
}

// apply runs with o.mu held. It skips records whose keys do not name a connector and a source partition.
func (o *Offsets) apply(r *kgo.Record) {
	name, spelled, ok := connecttopic.ParseOffsetKey(r.Key)
	if !ok {
		return
	}

	partition := canonical(spelled)
	if r.Value == nil || string(r.Value) == "null" {
		delete(o.connectors[name], partition)
		if len(o.connectors[name]) == 0 {
			delete(o.connectors, name)
		}
		return
	}

	if o.connectors[name] == nil {
		o.connectors[name] = map[string]storedOffset{}
	}
	stored := o.connectors[name][partition]
	if !slices.Contains(stored.keys, string(r.Key)) {
		stored.keys = append(stored.keys, string(r.Key))
	}
	stored.value = bytes.Clone(r.Value)
	stored.partition = r.Partition
	stored.offset = r.Offset
	o.connectors[name][partition] = stored
}

// canonical returns JSON with sorted members and without white space.
func canonical(text []byte) string {
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber() // a float64 would round large integers
	var v any
	if dec.Decode(&v) != nil {
		return string(text)
	}
	return string(mustMarshal(v))
}

// OffsetChanges returns the changes that turn one set of offsets into another.
func OffsetChanges(have, want []Offset) (changes []Offset) {
	index := func(offsets []Offset) map[string]string {
		byPartition := map[string]string{}
		for _, o := range offsets {
			if o.Offset != nil && string(o.Offset) != "null" {
				byPartition[canonical(o.Partition)] = canonical(o.Offset)
			}
		}
		return byPartition
	}
	old := index(have)
	next := index(want)
	// Set the offsets that are new or differ, and then delete the offsets of unwanted partitions.
	for _, o := range want {
		if partition := canonical(o.Partition); next[partition] != "" && next[partition] != old[partition] {
			changes = append(changes, o)
		}
	}
	for _, o := range have {
		if partition := canonical(o.Partition); old[partition] != "" && next[partition] == "" {
			changes = append(changes, Offset{Partition: o.Partition})
		}
	}
	return changes
}

// Sync waits until all offsets that were written before the call have been read.
func (o *Offsets) Sync(ctx context.Context) error {
	if o.parent != nil {
		if err := o.parent.Sync(ctx); err != nil {
			return err
		}
	}
	return o.log.Sync(ctx)
}

// Get returns the offset of a partition, or nil.
func (o *Offsets) Get(connector string, partition []byte) []byte {
	o.mu.Lock()
	value := o.connectors[connector][canonical(partition)].value
	o.mu.Unlock()
	if value == nil && o.parent != nil {
		return o.parent.Get(connector, partition)
	}
	return value
}

// Rewound reports whether a failover or a restore has happened since the result of Get was stored, so that later
// positions may have been lost. It looks for the range of offsets that both leave unused in the topic (package gap),
// and so misses a failover or restore that reuses offsets.
func (o *Offsets) Rewound(ctx context.Context, connector string, partition []byte) (bool, error) {
	o.mu.Lock()
	stored, found := o.connectors[connector][canonical(partition)]
	o.mu.Unlock()
	switch {
	case !found && o.parent != nil:
		return o.parent.Rewound(ctx, connector, partition)
	case !found:
		return false, nil
	}
	gaps, err := fetch.Gaps(ctx, o.currentClient(), o.topic)
	if err != nil {
		return false, fmt.Errorf("cannot describe the topic %s: %w", o.topic, err)
	}
	isLater := func(g gap.Range) bool { return g.First > stored.offset }
	return slices.ContainsFunc(gaps.Of(o.topic, stored.partition), isLater), nil
}

// All returns the offsets of a connector in the order of their partitions.
func (o *Offsets) All(connector string) []Offset {
	found := map[string][]byte{}

	// The parent comes first, so that the connector's own topic overrides it.
	for _, from := range []*Offsets{o.parent, o} {
		if from != nil {
			from.mu.Lock()
			for partition, stored := range from.connectors[connector] {
				found[partition] = stored.value
			}
			from.mu.Unlock()
		}
	}
	all := []Offset{}
	for _, partition := range slices.Sorted(maps.Keys(found)) {
		if json.Valid(found[partition]) {
			all = append(all, Offset{json.RawMessage(partition), found[partition]})
		}
	}
	return all
}

// Records returns the records that store offsets. A key that the topic already holds keeps its
// bytes, because compaction and Java workers compare bytes.
func (o *Offsets) Records(connector string, offsets []Offset) (records []*kgo.Record) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, offset := range offsets {
		keys := o.connectors[connector][canonical(offset.Partition)].keys
		if keys == nil {
			keys = []string{offsetKey(connector, offset.Partition)}
		}
		for _, key := range keys {
			records = append(records, &kgo.Record{
				Topic:     o.topic,
				Partition: -1, // chosen by the key, also by the partitioner of a task's producer
				Key:       []byte(key),
				Value:     offset.Offset,
			})
		}
	}
	return records
}

// offsetKey orders the members of a partition as a Java HashMap does, which is what most Java
// connectors use, so that a Java worker finds the key.
func offsetKey(connector string, partition []byte) string {
	var members map[string]json.RawMessage
	if json.Unmarshal([]byte(canonical(partition)), &members) != nil || members == nil {
		return fmt.Sprintf("[%s,%s]", mustMarshal(connector), partition)
	}
	names := slices.Sorted(maps.Keys(members))
	java.HashOrder(names, java.DefaultCapacity, java.HashCode)
	for i, name := range names {
		names[i] = fmt.Sprintf("%s:%s", mustMarshal(name), members[name])
	}
	return fmt.Sprintf("[%s,{%s}]", mustMarshal(connector), strings.Join(names, ","))
}

// Write stores offsets outside a transaction.
func (o *Offsets) Write(ctx context.Context, connector string, offsets []Offset) error {
	if err := o.DeleteInParent(ctx, connector, offsets); err != nil {
		return err
	}
	if err := o.write(ctx, o.Records(connector, offsets)...); err != nil {
		return err
	}
	return o.WriteParent(ctx, connector, offsets)
}

// DeleteInParent copies the tombstones among offsets to the worker's topic, if o is a connector's own topic. It must
// succeed before the tombstones are written to o, because Get would otherwise fall back to the parent's old value
// (KAFKA-15018).
func (o *Offsets) DeleteInParent(ctx context.Context, connector string, offsets []Offset) error {
	return o.copyToParent(ctx, connector, offsets, true)
}

// WriteParent copies the offsets that are not tombstones to the worker's topic, if o is a connector's own topic.
func (o *Offsets) WriteParent(ctx context.Context, connector string, offsets []Offset) error {
	return o.copyToParent(ctx, connector, offsets, false)
}

func (o *Offsets) copyToParent(ctx context.Context, connector string, offsets []Offset, tombstones bool) error {
	if o.parent == nil {
		return nil
	}
	return o.parent.Write(ctx, connector, slices.DeleteFunc(slices.Clone(offsets), func(offset Offset) bool {
		return (offset.Offset == nil) != tombstones
	}))
}

// EncodeOffset returns the JSON of a source's offset, or nil for nil.
func EncodeOffset(offset any) ([]byte, error) {
	text, err := rawjson.Marshal(offset)
	if err != nil || string(text) == "null" {
		return nil, err
	}
	return text, CheckFlat(text)
}

// CheckFlat returns an error unless text is a JSON object of scalars, which Kafka Connect requires
// of partitions and offsets.
func CheckFlat(text []byte) error {
	var members map[string]json.RawMessage
	if json.Unmarshal(text, &members) != nil || members == nil {
		return errors.New("must be a JSON object")
	}
	for name, value := range members {
		if value[0] == '{' || value[0] == '[' {
			return fmt.Errorf("member %q must not be an array or an object", name)
		}
	}
	return nil
}
