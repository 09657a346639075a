package gap

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// A gap is a range of billions of offsets that a restore or failover has skipped. Every broker must know the gaps, or a
// consumer just before one would seem to lag by billions of records. This file stores them in the metadata log, with
// one config for each partition, such as ottla.gaps.0=100-5000000000. A restore passes the same configs in CreateTopics
// to give a new topic its gaps.

// KeyPrefix, followed by a partition, is the key of that partition's gaps.
const KeyPrefix = "ottla.gaps."

// Gaps are stored as the configs of a topic whose name is invalid (docs/formats/ottla.md), so no tool shows, copies or
// alters them. That name contains the real topic's ID, so a topic that is undeleted under another name keeps its gaps.
const (
	schemaIDKey = "ottla.first.id"

	// maxStored is how many gaps of a partition fit into a config value.
	maxStored = 800
)

func resource(topic model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Gaps, topic.String())
}

// OfTopic returns the gaps of a topic, or nil.
func OfTopic(img *image.Image, id model.UUID) Topic {
	configs := img.Config(resource(id))
	if configs == nil {
		return nil
	}
	t := Topic{}
	for key, value := range configs {
		_ = t.Set(key, value) // it was valid when it was stored
	}
	return t
}

// OfPartition returns the gaps of a partition.
func OfPartition(img *image.Image, tp model.TopicPartition) List {
	topic, ok := img.Topic(tp.Topic)
	if !ok {
		return nil
	}
	configs := img.Config(resource(topic.ID))
	if configs == nil {
		return nil
	}
	list, _ := parse(configs[keyOf(tp.Partition)]) // a partition that was added later has no value
	return list
}

func keyOf(partition int32) string { return KeyPrefix + strconv.Itoa(int(partition)) }

// IsKey reports whether a config in a CreateTopics request is one of Topic.Configs.
func IsKey(name string) bool { return strings.HasPrefix(name, KeyPrefix) }

// Configs returns the configs that give a topic these gaps at its creation.
func (t Topic) Configs() map[string]string {
	configs := map[string]string{}
	for partition, list := range t {
		if len(list) == 0 {
			continue
		}
		var ranges []string
		// If the gaps do not all fit, keep the newest.
		for _, r := range list[max(0, len(list)-maxStored):] {
			ranges = append(ranges, fmt.Sprintf("%d-%d", r.First, r.End))
		}
		configs[keyOf(partition)] = strings.Join(ranges, ",")
	}
	return configs
}

// Set adds the gaps in one of the configs that Configs returns.
func (t Topic) Set(key, value string) error {
	partition, err := strconv.ParseUint(strings.TrimPrefix(key, KeyPrefix), 10, 31)
	list, valid := parse(value)
	if err != nil || !valid {
		return fmt.Errorf("invalid config %.100s, which only `ottla restore` should set", key)
	}
	t[int32(partition)] = list
	return nil
}

func parse(value string) (list List, valid bool) {
	for text := range strings.SplitSeq(value, ",") {
		firstText, endText, _ := strings.Cut(text, "-")
		first, badFirst := strconv.ParseInt(firstText, 10, 64)
		end, badEnd := strconv.ParseInt(endText, 10, 64)
		if badFirst != nil || badEnd != nil {
			return nil, false
		}
		list = append(list, Range{First: first, End: end})
	}
	if !list.Valid() {
		return nil, false
	}
	return list, true
}

// Records returns the metadata records that store the gaps of a topic.
func (t Topic) Records(id model.UUID) (records []record.Metadata) {
	configs := t.Configs()
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		records = append(records, resource(id).Record(key, new(configs[key])))
	}
	return records
}

// Replace returns the metadata records that make these the only gaps of a topic.
func (t Topic) Replace(img *image.Image, id model.UUID) (records []record.Metadata) {
	res := resource(id)
	old := img.Config(res)
	next := t.Configs()
	for _, key := range slices.Sorted(maps.Keys(old)) {
		if _, stays := next[key]; !stays {
			records = append(records, res.Record(key, nil))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(next)) {
		if next[key] != old[key] {
			records = append(records, res.Record(key, new(next[key])))
		}
	}
	return records
}

// FirstSchemaID returns the lowest ID that a schema registry may assign, or 0 if the cluster has had no restore or
// failover.
func FirstSchemaID(img *image.Image) int {
	id, _ := strconv.Atoi(img.Config(image.PseudoTopic(pseudotopic.FirstSchemaID))[schemaIDKey])
	return id
}

// SchemaIDRecord returns the metadata record that sets FirstSchemaID.
func SchemaIDRecord(id int) record.Metadata {
	return image.PseudoTopic(pseudotopic.FirstSchemaID).Record(schemaIDKey, new(strconv.Itoa(id)))
}
