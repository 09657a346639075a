package mirror

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file reads and writes the state of standbys in the cluster's metadata (docs/formats/standby.md).
//
// The state has no record types of its own, which other programs that read the metadata log would not know. It is JSON
// in ordinary ConfigRecords, for topics with names such as "standby:dr". No real topic can have a colon in its name, so
// no client can read or alter these configs. A value that is too long for one config is split into pieces, under the
// keys KEY, KEY+1 and so on.
//
// Brokers read the state from a metadata image. The controller changes it with an Edit.

// The keys of the configs. Those of pseudotopic.Standbys are the names of the standbys.
const (
	definitionKey = "ottla.standby"
	topicKey      = "ottla.mirror"
	partitionKey  = "ottla.partition." // followed by an index
	firstEpochKey = "ottla.first.epoch"
	sourceKey     = "ottla.source" // only in the result of RoleOf

	// pieceMark separates a key from the number of a further piece of its value.
	pieceMark = "+"
)

func standbyResource(name string) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Standby, name)
}

func topicResource(id model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Mirror, id.String())
}

// IsResource reports whether a config resource belongs to this package.
func IsResource(res image.ConfigResource) bool {
	switch res.Kind() {
	case pseudotopic.Standbys, pseudotopic.Standby, pseudotopic.Mirror, pseudotopic.MirrorEpoch:
		return true
	default:
		return false
	}
}

// Names returns the sorted names of the cluster's standbys.
func Names(img *image.Image) []string {
	return slices.Sorted(maps.Keys(img.Config(image.PseudoTopic(pseudotopic.Standbys))))
}

// Find returns the definition of a standby.
func Find(img *image.Image, name string) (s Standby, found bool) {
	found = decode(img.Config(standbyResource(name)), definitionKey, &s)
	return s, found
}

// OfTopic returns the state of a topic. It is zero for a topic that has no relation to another cluster.
func OfTopic(img *image.Image, id model.UUID) (t Topic) {
	decode(img.Config(topicResource(id)), topicKey, &t)
	return t
}

// OfPartition returns the state of a partition. It is zero if nothing is stored.
func OfPartition(img *image.Image, id model.TopicIDPartition) (p Partition) {
	decode(img.Config(topicResource(id.ID)), keyOfPartition(id.Partition), &p)
	return p
}

// OfPartitions returns the stored states of a topic's partitions, by index.
func OfPartitions(img *image.Image, id model.UUID) map[int32]Partition {
	configs := img.Config(topicResource(id))
	partitions := map[int32]Partition{}
	for key := range configs {
		suffix, isPartition := strings.CutPrefix(key, partitionKey)
		index, err := strconv.ParseInt(suffix, 10, 32) // fails for a further piece
		if isPartition && err == nil {
			var p Partition
			decode(configs, key, &p)
			partitions[int32(index)] = p
		}
	}
	return partitions
}

// TopicsOf returns the topics of a standby that are in a state, in the order of their names.
func TopicsOf(img *image.Image, standby string, state State) (topics []*image.Topic) {
	for t := range img.Topics() {
		if m := OfTopic(img, t.ID); m.Standby == standby && m.State == state {
			topics = append(topics, t)
		}
	}
	return topics
}

// FirstEpoch returns the leader epoch at which the partitions of a new mirror topic start. A mirror gets the source's
// topic ID, so unlike other topics it can have the ID of a deleted topic, whose logs a replica may still have.
// FirstEpoch is above all epochs in such logs, so their records cannot be mistaken for the new mirror's.
func FirstEpoch(img *image.Image) (epoch model.Epoch) {
	decode(img.Config(image.PseudoTopic(pseudotopic.MirrorEpoch)), firstEpochKey, &epoch)
	return epoch
}

func keyOfPartition(index int32) string { return partitionKey + strconv.Itoa(int(index)) }

func keyOfPiece(key string, n int) string {
	if n == 0 {
		return key
	}
	return key + pieceMark + strconv.Itoa(n)
}

// decode joins the pieces of a value and unmarshals it. It reports whether the value exists and is valid.
func decode(configs map[string]string, key string, into any) bool {
	var text []byte
	for n := 0; ; n++ {
		piece, found := configs[keyOfPiece(key, n)]
		if !found {
			return n > 0 && json.Unmarshal(text, into) == nil
		}
		text = append(text, piece...)
	}
}

// An Edit collects changes of the stored state, which Records turns into metadata records. Its getters see the changes
// made so far. The image is not modified.
type Edit struct {
	img     *image.Image
	changed map[image.ConfigResource]map[string]string // all configs of each resource that was touched
}

// NewEdit returns an edit without changes.
func NewEdit(img *image.Image) *Edit {
	return &Edit{img: img, changed: map[image.ConfigResource]map[string]string{}}
}

// configs returns the edit's modifiable copy of a resource's configs.
func (e *Edit) configs(res image.ConfigResource) map[string]string {
	if e.changed[res] == nil {
		e.changed[res] = map[string]string{}
		maps.Copy(e.changed[res], e.img.Config(res))
	}
	return e.changed[res]
}

// set replaces a value, or removes it if value is nil.
func (e *Edit) set(res image.ConfigResource, key string, value any) {
	configs := e.configs(res)
	// Remove all old pieces, because the new value may have fewer.
	for n := 0; configs[keyOfPiece(key, n)] != ""; n++ {
		delete(configs, keyOfPiece(key, n))
	}
	if value == nil {
		return
	}
	text, _ := json.Marshal(value) // the types of this package cannot fail to encode
	for n, piece := range slices.Collect(slices.Chunk(asASCII(text), record.MaxString)) {
		configs[keyOfPiece(key, n)] = string(piece)
	}
}

// asASCII escapes the non-ASCII characters in JSON text. A piece that ended in the middle of such a character would not
// be valid UTF-8.
func asASCII(text []byte) (escaped []byte) {
	for _, r := range string(text) {
		if r < utf8.RuneSelf {
			escaped = append(escaped, byte(r))
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
	}
	return escaped
}

// SetStandby adds or replaces a standby.
func (e *Edit) SetStandby(s Standby) {
	s.Version = Version
	e.configs(image.PseudoTopic(pseudotopic.Standbys))[s.Name] = strconv.Itoa(Version)
	e.set(standbyResource(s.Name), definitionKey, s)
}

// RemoveStandby removes a standby, but not the states of its topics.
func (e *Edit) RemoveStandby(name string) {
	delete(e.configs(image.PseudoTopic(pseudotopic.Standbys)), name)
	clear(e.configs(standbyResource(name)))
}

// Topic is like OfTopic.
func (e *Edit) Topic(id model.UUID) (t Topic) {
	decode(e.configs(topicResource(id)), topicKey, &t)
	return t
}

// SetTopic replaces the state of a topic, and leaves the states of its partitions. An empty State removes the topic's
// state.
func (e *Edit) SetTopic(id model.UUID, t Topic) {
	if t.State == "" {
		e.set(topicResource(id), topicKey, nil)
		return
	}
	t.Version = Version
	e.set(topicResource(id), topicKey, t)
}

// RemoveTopic removes all that is stored about a topic and its partitions.
func (e *Edit) RemoveTopic(id model.UUID) { clear(e.configs(topicResource(id))) }

// RoleOf returns the stored state of a promoted or read-only topic that is being deleted, so that RestoreRole can bring
// it back if the topic is undeleted. It returns nil for other topics.
func RoleOf(img *image.Image, id model.UUID) map[string]string {
	t := OfTopic(img, id)
	if t.State != Promoted && t.State != ReadOnly {
		return nil
	}
	role := maps.Clone(img.Config(topicResource(id)))
	if s, found := Find(img, t.Standby); found {
		role[sourceKey] = string(s.SourceID)
	}
	return role
}

// RestoreRole gives an undeleted topic the state that RoleOf has returned.
func (e *Edit) RestoreRole(id model.UUID, role map[string]string, renamed bool) {
	configs := e.configs(topicResource(id))
	maps.Copy(configs, role)
	delete(configs, sourceKey)
	t := e.Topic(id)
	promoted := t.Since // or earlier, if the topic is read-only
	if !t.PromotedAt.IsZero() {
		promoted = t.PromotedAt
	}

	// The topic leaves its standby if it has another name now, or if the standby has been deleted, has another source,
	// or has started again since the promotion. After a new start, the source has the current records, which a failback
	// of this topic would remove.
	s, found := Find(e.img, t.Standby)
	isSameStandby := found && string(s.SourceID) == role[sourceKey] && !promoted.Before(s.Created)
	if renamed || !isSameStandby {
		t.Standby = ""
		e.SetTopic(id, t)
	}
}

// RaiseFirstEpoch raises FirstEpoch to the given epoch. It never lowers it.
func (e *Edit) RaiseFirstEpoch(to model.Epoch) {
	var now model.Epoch
	decode(e.configs(image.PseudoTopic(pseudotopic.MirrorEpoch)), firstEpochKey, &now)
	e.set(image.PseudoTopic(pseudotopic.MirrorEpoch), firstEpochKey, max(now, to))
}

// Partition is like OfPartition.
func (e *Edit) Partition(id model.TopicIDPartition) (p Partition) {
	decode(e.configs(topicResource(id.ID)), keyOfPartition(id.Partition), &p)
	return p
}

// SetPartition replaces the state of a partition. The zero value removes it.
func (e *Edit) SetPartition(id model.TopicIDPartition, p Partition) {
	if p == (Partition{}) {
		e.set(topicResource(id.ID), keyOfPartition(id.Partition), nil)
		return
	}
	e.set(topicResource(id.ID), keyOfPartition(id.Partition), p)
}

// Records returns the metadata records that make the changes.
func (e *Edit) Records() (records []record.Metadata) {
	byName := func(a, b image.ConfigResource) int { return strings.Compare(a.Name, b.Name) }
	for _, res := range slices.SortedFunc(maps.Keys(e.changed), byName) {
		old := e.img.Config(res)
		next := e.changed[res]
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
	}
	return records
}
