package erasure

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// Erasures are stored as the configs of a topic whose name is invalid (docs/formats/ottla.md), so no tool shows, copies
// or alters them. That name contains the real topic's ID, so a topic that is undeleted under another name keeps them.
//
// A key such as ottla.erased.20270109T134000Z-3fa9c2d1.0.9e107d9d372bb682 has the erasure, the partition and a checksum
// of the value. A request can therefore be repeated, and can never replace what another has stored. The value 5:100,7+2
// has the leader epoch, and then for each range its distance from the end of the previous one and its further records:
// the offsets 100 and 108 to 110. A value such as compact:200 is Partition.CompactBelow, and tombstones:5:199
// has Partition.Tombstones.

const (
	keyPrefix       = "ottla.erased."
	compactPrefix   = "compact:"
	tombstonePrefix = "tombstones:"

	// rangesPerValue keeps a value below the 32,767 bytes that a config can have.
	rangesPerValue = 800

	// maxGoneBytes is how much of the erasures of topics that are gone for good stays in the metadata.
	maxGoneBytes = MaxStoredBytes / 8
)

func resource(topic model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Erasures, topic.String())
}

func checksum(text string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(text))
	return h.Sum64()
}

// ConfigRecords returns the metadata records that store an erasure, unless the image has them already.
func (e Erasure) ConfigRecords(img *image.Image) (records []record.Metadata) {
	for _, p := range e.Partitions {
		res := resource(p.TopicID)
		for _, value := range p.storedValues() {
			key := fmt.Sprintf("%s%s.%d.%016x", keyPrefix, e.ID, p.Index, checksum(value))
			if img.Config(res)[key] != value {
				records = append(records, res.Record(key, &value))
			}
		}
	}
	return records
}

func (p Partition) storedValues() []string {
	values := encode(p.Set())
	if p.CompactBelow > 0 {
		values = append(values, fmt.Sprint(compactPrefix, int64(p.CompactBelow)))
	}
	for _, value := range encode(erased.New(p.Tombstones...)) {
		values = append(values, tombstonePrefix+value)
	}
	return values
}

func encode(s erased.Set) (values []string) {
	byEpoch := make(map[model.Epoch][]erased.Range)
	for _, r := range s.Ranges() {
		byEpoch[r.Epoch] = append(byEpoch[r.Epoch], r)
	}
	for _, epoch := range slices.Sorted(maps.Keys(byEpoch)) {
		for ranges := range slices.Chunk(byEpoch[epoch], rangesPerValue) {
			texts := make([]string, len(ranges))
			end := model.Offset(0)
			for i, r := range ranges {
				texts[i] = strconv.FormatInt(int64(r.First-end), 10)
				if further := int64(r.End - r.First - 1); further > 0 {
					texts[i] += "+" + strconv.FormatInt(further, 10)
				}
				end = r.End
			}
			values = append(values, fmt.Sprintf("%d:%s", epoch, strings.Join(texts, ",")))
		}
	}
	return values
}

// number parses a number that storedValues has written.
func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64) // an absent number is 0
	return n
}

// addStored adds the contents of a stored value.
func (p *Partition) addStored(value string) {
	if below, found := strings.CutPrefix(value, compactPrefix); found {
		p.CompactBelow = max(p.CompactBelow, model.Offset(number(below)))
	} else if ranges, found := strings.CutPrefix(value, tombstonePrefix); found {
		p.Tombstones = appendDecoded(p.Tombstones, ranges)
	} else {
		p.Ranges = appendDecoded(p.Ranges, value)
	}
}

// appendDecoded appends the ranges of a value that encode has returned.
func appendDecoded(ranges []erased.Range, value string) []erased.Range {
	epoch, list, _ := strings.Cut(value, ":")
	end := model.Offset(0)
	for text := range strings.SplitSeq(list, ",") {
		distance, further, _ := strings.Cut(text, "+")
		first := end + model.Offset(number(distance))
		end = first + 1 + model.Offset(number(further))
		ranges = append(ranges, erased.Range{Epoch: model.Epoch(number(epoch)), First: first, End: end})
	}
	return ranges
}

func parseKey(key string) (_ ID, partition int32) {
	id, rest, _ := strings.Cut(strings.TrimPrefix(key, keyPrefix), ".")
	index, _, _ := strings.Cut(rest, ".")
	return ID(id), int32(number(index))
}

// Topic has the erased records of a topic, by partition.
type Topic map[int32]erased.Set

// OfTopic returns the records that all erasures have erased in a topic, or nil.
func OfTopic(img *image.Image, topic model.UUID) Topic {
	sets, _ := Stored(img, topic)
	return sets
}

// Stored is like OfTopic, but also returns the highest Partition.CompactBelow of each partition that has one.
func Stored(img *image.Image, topic model.UUID) (sets Topic, compactBelow map[int32]model.Offset) {
	configs := img.Config(resource(topic))
	if len(configs) == 0 {
		return nil, nil
	}
	partitions := make(map[int32]Partition)
	for key, value := range configs {
		_, index := parseKey(key)
		p := partitions[index]
		p.addStored(value)
		partitions[index] = p
	}
	sets = make(Topic, len(partitions))
	compactBelow = make(map[int32]model.Offset)
	for index, p := range partitions {
		sets[index] = p.Set()
		if p.CompactBelow > 0 {
			compactBelow[index] = p.CompactBelow
		}
	}
	return sets, compactBelow
}

// storedValue is one config of an existing topic's erasures.
type storedValue struct {
	topic     *image.Topic
	id        ID
	partition int32
	value     string
}

// Select returns the erasures that a request selects, in the existing topics for which visible returns true. visible
// may be nil. Select takes time in proportion to all config resources.
func Select(img *image.Image, req ListRequest, visible func(topic string) bool) (list List) {
	var values []storedValue
	for res, configs := range img.Configs() {
		topicID, isErasure := res.TopicID(pseudotopic.Erasures)
		if !isErasure {
			continue
		}
		t, exists := img.TopicByID(topicID)
		if !exists || len(req.Topics) > 0 && !slices.Contains(req.Topics, t.Name) ||
			visible != nil && !visible(t.Name) {
			continue
		}
		for key, value := range configs {
			if id, partition := parseKey(key); req.ID == "" || id == req.ID {
				values = append(values, storedValue{t, id, partition, value})
				list.Version += checksum(res.Name + t.Name + key)
			}
		}
	}
	if list.Version != req.Unless {
		list.Erasures = assemble(values)
	}
	return list
}

func assemble(values []storedValue) (all []Erasure) {
	slices.SortFunc(values, func(a, b storedValue) int {
		return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.topic.Name, b.topic.Name),
			cmp.Compare(a.partition, b.partition), cmp.Compare(a.value, b.value))
	})
	for i, v := range values {
		newErasure := i == 0 || v.id != values[i-1].id
		if newErasure {
			all = append(all, Erasure{ID: v.id})
		}
		e := &all[len(all)-1]
		if newErasure || v.topic.ID != values[i-1].topic.ID || v.partition != values[i-1].partition {
			e.Partitions = append(e.Partitions, Partition{TopicID: v.topic.ID, Topic: v.topic.Name, Index: v.partition})
		}
		e.Partitions[len(e.Partitions)-1].addStored(v.value)
	}
	return all
}

// Find returns one erasure, without its topics that no longer exist.
func Find(img *image.Image, id ID) (_ Erasure, found bool) {
	if list := Select(img, ListRequest{ID: id}, nil); id != "" && len(list.Erasures) > 0 {
		return list.Erasures[0], true
	}
	return Erasure{}, false
}

// Obsolete returns the records that remove some erasures of topics which are gone for good, and the size of all others.
// It returns records only if the room is needed, because a receipt lists the backups that still have such a topic.
func Obsolete(img *image.Image) (records []record.Metadata, storedBytes int) {
	goneBytes := 0
	for res, configs := range img.Configs() {
		topic, isErasure := res.TopicID(pseudotopic.Erasures)
		switch {
		case !isErasure:
		case trash.Gone(img, topic):
			keys := slices.Sorted(maps.Keys(configs))
			for _, key := range keys[:min(len(keys), MaxPartitions-len(records))] {
				records = append(records, res.Record(key, nil))
			}
			goneBytes += sizeOf(configs)
		default:
			storedBytes += sizeOf(configs)
		}
	}
	if goneBytes <= maxGoneBytes {
		return nil, storedBytes
	}
	return records, storedBytes
}

func sizeOf(configs map[string]string) (n int) {
	for key, value := range configs {
		n += len(key) + len(value)
	}
	return n
}
