package copies

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// Like erasures, the reports of standbys are stored as the configs of a topic whose name is invalid
// (docs/formats/standby.md). The key ottla.copy.dr@CLUSTER:LOGIN has a note that this standby copies the topic. The
// same key with /ERASURE has its progress on an erasure, such as done:9e107d9d372bb682.

const keyPrefix = "ottla.copy."

// A note is the value of a standby's key.
type note struct {
	// Topic is the topic's name, which the metadata no longer has after a deletion.
	Topic   string `json:"topic"`
	ByAdmin bool   `json:"by_admin,omitempty"`
	// Deleted is set by the first report after the topic's deletion, and After is the latest erasure at that time.
	Deleted bool       `json:"deleted,omitempty"`
	After   erasure.ID `json:"after,omitempty"`
}

func (s Standby) noteOn(img *image.Image, topic model.UUID) (n note) {
	_ = json.Unmarshal([]byte(img.Config(resource(topic))[s.key()]), &n) // a stored value can also be "1"
	return n
}

func (s Standby) record(topic model.UUID, n note) record.Metadata {
	text, _ := json.Marshal(n) // a note cannot fail to encode
	return resource(topic).Record(s.key(), new(string(text)))
}

// IsByAdmin reports whether a principal with Alter on the cluster has reported the standby's copy of a topic.
func (s Standby) IsByAdmin(img *image.Image, topic model.UUID) bool {
	return s.noteOn(img, topic).ByAdmin
}

func resource(topic model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.Copies, topic.String())
}

func (s Standby) key() string { return keyPrefix + string(s) }

func (s Standby) keyOf(id erasure.ID) string { return s.key() + "/" + string(id) }

func valueOf(state State, checksum uint64) string { return fmt.Sprintf("%s:%016x", state, checksum) }

// Checksums returns a checksum of an erasure's records in each of its topics.
func Checksums(e erasure.Erasure) map[model.UUID]uint64 {
	sums := make(map[model.UUID]uint64)
	for _, p := range e.Partitions {
		// The odd factor tells equal offsets in two partitions apart.
		sums[p.TopicID] += p.Set().Digest(0, math.MaxInt64) * (2*uint64(p.Index) + 1)
	}
	return sums
}

// OfTopic returns the sorted standbys that have reported a topic.
func OfTopic(img *image.Image, topic model.UUID) (standbys []Standby) {
	for key := range img.Config(resource(topic)) {
		if !strings.Contains(key, "/") {
			standbys = append(standbys, Standby(strings.TrimPrefix(key, keyPrefix)))
		}
	}
	slices.Sort(standbys)
	return standbys
}

// Copies reports whether the standby has reported a topic.
func (s Standby) Copies(img *image.Image, topic model.UUID) bool {
	return img.Config(resource(topic))[s.key()] != ""
}

// StateOf returns what the standby has reported about an erasure with a checksum in a topic, or "".
func (s Standby) StateOf(img *image.Image, topic model.UUID, id erasure.ID, checksum uint64) State {
	value := img.Config(resource(topic))[s.keyOf(id)]
	if state, _, _ := strings.Cut(value, ":"); value == valueOf(State(state), checksum) {
		return State(state)
	}
	return ""
}

// IsFull reports whether a further standby of one of the topics would get no note, and so be missing from receipts.
func IsFull(img *image.Image, topics ...model.UUID) bool {
	isFull := func(topic model.UUID) bool { return len(OfTopic(img, topic)) >= MaxPerTopic }
	return slices.ContainsFunc(topics, isFull) || storedBytes(img) >= MaxStoredBytes
}

// storedBytes returns the size of all notes. The progress does not count, because only an erasure can add to it.
func storedBytes(img *image.Image) (size int) {
	for res, configs := range img.Configs() {
		if _, isCopied := res.TopicID(pseudotopic.Copies); !isCopied {
			continue
		}
		for key, value := range configs {
			if !strings.Contains(key, "/") {
				size += len(key) + len(value)
			}
		}
	}
	return size
}

// notes returns the records for the change's topics. A topic without room is skipped, so that the standby can still
// report the others. Its receipts stay pending (IsFull).
func (c Change) notes(img *image.Image) (records []record.Metadata) {
	hasRoom := storedBytes(img) < MaxStoredBytes
	for _, topic := range c.Topics {
		t, exists := img.TopicByID(topic)
		if !exists {
			continue
		}
		fits := c.Standby.Copies(img, topic) || hasRoom && len(OfTopic(img, topic)) < MaxPerTopic
		if n := (note{Topic: t.Name, ByAdmin: c.ByAdmin}); fits && n != c.Standby.noteOn(img, topic) {
			records = append(records, c.Standby.record(topic, n))
		}
	}
	return records
}

// Records returns the metadata records that make a change, unless the image has them already. They also mark
// some notes of topics that have been deleted or undeleted.
func (c Change) Records(img *image.Image) []record.Metadata {
	if c.Forget {
		return c.removals(img)
	}
	records := slices.Concat(markDeletions(img), c.removals(img), c.notes(img))
	for _, p := range c.Progress {
		// The bytes do not come back, so Done is final, even if a broker of the standby is down later.
		was := c.Standby.StateOf(img, p.TopicID, p.Erasure, p.Checksum)
		if was != p.State && was != Done && c.Standby.Copies(img, p.TopicID) && !trash.Gone(img, p.TopicID) {
			value := valueOf(p.State, p.Checksum)
			records = append(records, resource(p.TopicID).Record(c.Standby.keyOf(p.Erasure), &value))
		}
	}
	return records
}

// removals returns the records that remove up to MaxEntries entries of a forgotten standby, or of its removed copies.
func (c Change) removals(img *image.Image) (records []record.Metadata) {
	for res, configs := range img.Configs() {
		topic, isCopied := res.TopicID(pseudotopic.Copies)
		if !isCopied || !c.Forget && (exists(img, topic) || !slices.Contains(c.Removed, topic)) {
			continue
		}
		// The note goes after its progress, so that the standby repeats a removal that does not fit into one change.
		for _, key := range slices.Backward(slices.Sorted(maps.Keys(configs))) {
			owner, _, _ := strings.Cut(strings.TrimPrefix(key, keyPrefix), "/")
			if len(records) < MaxEntries && c.Standby.Covers(Standby(owner)) {
				records = append(records, res.Record(key, nil))
			}
		}
	}
	return records
}
