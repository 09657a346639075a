package trash

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Say broker 3 is down while "orders" is deleted for good. When it returns, it finds logs of a topic that the metadata
// does not know. Metadata that has been lost would look the same, and the logs might then be the only copy, so the
// broker may not delete them on that evidence. The controller therefore leaves a note that the topic was erased, with
// a key for each broker that was away, and removes each key once its broker is back.

const brokerPrefix = "ottla.broker." // followed by a broker ID

func erasedResource(id model.UUID) image.ConfigResource {
	return image.PseudoTopicFor(pseudotopic.ErasedTopic, id.String())
}

// Erased reports whether a topic is known to have been deleted for good while one of its brokers was away.
func Erased(img *image.Image, id model.UUID) bool {
	return img.Config(erasedResource(id)) != nil && Gone(img, id)
}

// NoteErased returns the records that add the note of a topic that is deleted without an entry. There are none unless
// one of its brokers is away.
func NoteErased(img *image.Image, t *image.Topic) []record.Metadata {
	return noteErased(img, t.ID, layoutOf(t).Partitions)
}

// NoteErased is like the function NoteErased, for a topic whose entry is removed.
func (e Entry) NoteErased(img *image.Image) []record.Metadata {
	if e.RestoredAs != "" {
		return nil
	}
	partitions, _ := e.Partitions() // without a note, the logs stay as strays
	return noteErased(img, e.ID, partitions)
}

func noteErased(img *image.Image, id model.UUID, partitions []Partition) (recs []record.Metadata) {
	away := make(map[model.NodeID]bool)
	for _, p := range partitions {
		for _, broker := range p.Replicas {
			if isAway(img, broker) {
				away[broker] = true
			}
		}
	}
	for _, broker := range slices.Sorted(maps.Keys(away)) {
		recs = append(recs, erasedResource(id).Record(brokerPrefix+strconv.Itoa(int(broker)), new("away")))
	}
	return recs
}

// isAway reports whether a broker is registered but fenced. A broker is unfenced only after it has dealt with its logs.
func isAway(img *image.Image, id model.NodeID) bool {
	b, registered := img.Broker(id)
	return registered && b.Fenced
}

// EndErasedNotes returns the records that remove the keys of the brokers that are no longer away. found reports whether
// there is any note. It takes time in proportion to all config resources.
func EndErasedNotes(img *image.Image) (recs []record.Metadata, found bool) {
	for res, values := range img.Configs() {
		if res.Kind() != pseudotopic.ErasedTopic {
			continue
		}
		found = true
		for _, key := range slices.Sorted(maps.Keys(values)) {
			broker, err := strconv.ParseInt(strings.TrimPrefix(key, brokerPrefix), 10, 32)
			if err != nil || !isAway(img, model.NodeID(broker)) {
				recs = append(recs, res.Record(key, nil))
			}
		}
	}
	return recs, found
}
