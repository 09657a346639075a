package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// deletedTopics indexes the metadata's entries for deleted topics that can be, or have been, undeleted (trash.go). The
// metadata finds an entry by topic ID. But a transaction knows its topics only by name, and each of its markers must
// check whether a deleted topic of that name needs the outcome (trash_txn.go). Without the index, every marker would
// scan all entries.
//
// The index is updated before an image is applied, so it is never behind Broker.Image.
type deletedTopics struct {
	// any is set while there are entries. It keeps transaction markers from taking mu.
	any atomic.Bool

	mu       sync.Mutex
	byName   map[string][]model.UUID          // by the name that each topic had when it was deleted
	restored map[model.UUID][]trash.Partition // the partitions of the topics that have come back
	held     map[model.UUID]time.Time         // the topics that are being undeleted, with the end of the hold
}

// apply updates the index, and returns the topics whose entries have changed.
func (x *deletedTopics) apply(img *image.Image, d *image.Delta) (changed []model.UUID) {
	for res := range d.Configs {
		if id, ok := res.TopicID(pseudotopic.DeletedTopic); ok {
			x.update(d.From, img, id)
			changed = append(changed, id)
		}
	}
	return changed
}

// load builds the index from the first image.
func (x *deletedTopics) load(img *image.Image) {
	empty := image.Empty()
	for e := range trash.All(img) {
		x.update(empty, img, e.ID)
	}
}

// update replaces one topic's entry from the image from with its entry in the image to. Either may be absent.
func (x *deletedTopics) update(from, to *image.Image, id model.UUID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byName == nil {
		x.byName = make(map[string][]model.UUID)
		x.restored = make(map[model.UUID][]trash.Partition)
	}
	if old, ok := trash.Find(from, id); ok {
		others := slices.Clone(x.byName[old.Name]) // readers may still have the old slice
		others = slices.DeleteFunc(others, func(other model.UUID) bool { return other == id })
		x.byName[old.Name] = others
		if len(others) == 0 {
			delete(x.byName, old.Name)
		}
		delete(x.restored, id)
	}
	if e, ok := trash.Find(to, id); ok {
		x.byName[e.Name] = append(slices.Clone(x.byName[e.Name]), id)
		if e.RestoredAs != "" {
			// The error can be ignored, because the controller has decoded the same partitions to undelete the topic.
			x.restored[id], _ = e.Partitions()
		}
	}
	x.any.Store(len(x.byName) > 0)
}

// named returns the IDs of the topics that had the given name when they were deleted. The slice must not be modified.
func (x *deletedTopics) named(name string) []model.UUID {
	if !x.any.Load() {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.byName[name]
}

// restoredPartitions returns an undeleted topic's partitions as they were at its deletion, or nil for any
// other topic.
func (x *deletedTopics) restoredPartitions(id model.UUID) []trash.Partition {
	if !x.any.Load() {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.restored[id]
}

// hold records the start or the end of an attempt to undelete a topic. A hold expires by itself, in case the broker
// that runs the attempt fails.
func (x *deletedTopics) hold(id model.UUID, held bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.held == nil {
		x.held = make(map[model.UUID]time.Time)
	}
	maps.DeleteFunc(x.held, func(other model.UUID, end time.Time) bool { return other == id || time.Now().After(end) })
	if held {
		x.held[id] = time.Now().Add(storage.KeptHold)
	}
}

// Undeleting reports whether a deleted topic may be back although this broker's metadata does not show it yet. Group
// coordinators consult it for the offsets that they keep of deleted topics. It is safe to call from any goroutine.
func (t *Trash) Undeleting(topic model.UUID) bool {
	t.index.mu.Lock()
	defer t.index.mu.Unlock()
	return time.Now().Before(t.index.held[topic])
}
