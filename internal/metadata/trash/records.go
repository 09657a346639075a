package trash

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file builds the metadata records with which the controller creates, changes and removes an Entry, the
// description of a deleted topic that can still be undeleted. Deleting "orders" removes its configs, replicas and
// epochs from the metadata, so Keep first copies them into the entry. An entry is stored as the configs of the resource
// "deleted:TOPIC-ID", so every change is a list of ConfigRecords.

// restoredPeriod is how long an entry stays after its topic has come back. Each partition needs a leader
// once within that time to end its open transactions.
const restoredPeriod = 7 * 24 * time.Hour

// Keep returns the records that add the entry of a topic that is being deleted.
func Keep(img *image.Image, t *image.Topic, now time.Time, period time.Duration) []record.Metadata {
	values := map[string]string{
		nameKey:     t.Name,
		deletedKey:  millis(now),
		deadlineKey: millis(now.Add(period)),
	}
	for key, value := range img.Config(image.ConfigResource{Type: image.TopicConfig, Name: t.Name}) {
		values[configPrefix+key] = value
	}
	text, _ := json.Marshal(layoutOf(t)) // numbers cannot fail to encode
	// The partitions of a large topic do not fit in one config value.
	for i, piece := range slices.Collect(slices.Chunk(text, record.MaxString)) {
		values[partitionsPrefix+strconv.Itoa(i)] = string(piece)
	}
	// A topic that was undeleted before may still have an entry, whose keys must not survive.
	return replace(t.ID, img.Config(resource(t.ID)), values)
}

// KeepRole returns the records that add a topic's mirror state, such as read-only (package mirror), to a new entry. The
// state is stored inside the entry, so that it is removed with the entry.
func KeepRole(id model.UUID, role map[string]string) []record.Metadata {
	values := make(map[string]string, len(role))
	for key, value := range role {
		values[rolePrefix+key] = value
	}
	return replace(id, nil, values)
}

func layoutOf(t *image.Topic) layout {
	l := layout{Version: layoutVersion}
	for _, p := range t.Partitions() {
		inSync := p.ISR
		// With an empty ISR, the eligible leader replicas have all committed records (KIP-966).
		if len(inSync) == 0 {
			inSync = p.ELR
		}
		l.Partitions = append(l.Partitions, Partition{
			Replicas:       p.Replicas,
			Adding:         p.Adding,
			Removing:       p.Removing,
			InSync:         inSync,
			Leader:         p.Leader,
			LeaderEpoch:    p.LeaderEpoch,
			PartitionEpoch: p.PartitionEpoch,
			RecoveryState:  p.RecoveryState,
		})
	}
	return l
}

// Remove returns the records that remove the entry.
func (e Entry) Remove() []record.Metadata { return replace(e.ID, e.values, nil) }

// Restore returns the records that mark the entry as restored under a name.
func (e Entry) Restore(name string, now time.Time) []record.Metadata {
	values := maps.Clone(e.values)
	// The topic has its configs and mirror state again. The outcomes of transactions stay for its leaders.
	maps.DeleteFunc(values, func(key, _ string) bool {
		return strings.HasPrefix(key, configPrefix) || strings.HasPrefix(key, rolePrefix)
	})
	values[restoredKey] = name
	values[deadlineKey] = millis(now.Add(restoredPeriod))
	return replace(e.ID, e.values, values)
}

// AddOutcome returns the record that adds the outcome of a producer's transaction.
func (e Entry) AddOutcome(producer int64, o Outcome) []record.Metadata {
	text, _ := json.Marshal(o) // numbers cannot fail to encode
	return replace(e.ID, nil, map[string]string{outcomeKey(producer): string(text)})
}

// replace returns the records that change an entry's keys from old to values.
func replace(id model.UUID, old, values map[string]string) []record.Metadata {
	res := resource(id)
	var recs []record.Metadata
	set := func(key string, value *string) {
		recs = append(recs, res.Record(key, value))
	}
	for _, key := range slices.Sorted(maps.Keys(old)) {
		if _, stays := values[key]; !stays {
			set(key, nil)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if before, had := old[key]; !had || before != values[key] {
			set(key, new(values[key]))
		}
	}
	return recs
}

func millis(t time.Time) string { return strconv.FormatInt(t.UnixMilli(), 10) }
