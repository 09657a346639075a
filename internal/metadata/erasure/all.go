package erasure

import (
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// All returns every erasure that the metadata has, without the names of topics. Unlike Select, it includes the topics
// that have been deleted, because backups outlast them. The list has no erasures if its Version equals unless.
func All(img *image.Image, unless uint64) List { return all(img, "", unless) }

// OfDeletedTopics returns the partitions of an erasure that Find leaves out. Their Topic is the name at the deletion,
// or empty once the topic cannot be undeleted.
func OfDeletedTopics(img *image.Image, id ID) (deleted []Partition) {
	found := all(img, id, 0).Erasures
	if id == "" || len(found) == 0 {
		return nil
	}
	_, deleted = found[0].SplitByExistence(img)
	for i, p := range deleted {
		entry, _ := trash.Find(img, p.TopicID)
		deleted[i].Topic = entry.Name
	}
	return deleted
}

// SplitByExistence returns an erasure with only its existing topics, and the partitions of the other topics.
func (e Erasure) SplitByExistence(img *image.Image) (existing Erasure, deleted []Partition) {
	existing.ID = e.ID
	for _, p := range e.Partitions {
		if _, exists := img.TopicByID(p.TopicID); exists {
			existing.Partitions = append(existing.Partitions, p)
		} else {
			deleted = append(deleted, p)
		}
	}
	return existing, deleted
}

// all is All for one erasure, or for all if only is empty.
func all(img *image.Image, only ID, unless uint64) (list List) {
	var values []storedValue
	for res, configs := range img.Configs() {
		topicID, isErasure := res.TopicID(pseudotopic.Erasures)
		if !isErasure {
			continue
		}
		// assemble sorts by name, so each topic needs a distinct one.
		t := &image.Topic{ID: topicID, Name: res.Name}
		for key, value := range configs {
			if id, partition := parseKey(key); only == "" || id == only {
				values = append(values, storedValue{t, id, partition, value})
				list.Version += checksum(res.Name + key)
			}
		}
	}
	if list.Version == unless {
		return list
	}
	list.Erasures = assemble(values)
	for _, e := range list.Erasures {
		for i := range e.Partitions {
			e.Partitions[i].Topic = ""
		}
	}
	return list
}
