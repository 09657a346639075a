package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// deletedTopics indexes the metadata's entries of deleted topics. It is updated before an image is applied,
// so it is never behind Broker.Image.
type deletedTopics struct {
	// any is set while there are entries. It keeps transaction markers from taking mu.
	any atomic.Bool

	mu       sync.Mutex
	byName   map[string][]model.UUID          // by the name at the deletion
	restored map[model.UUID][]trash.Partition // the partitions of the topics that have come back
	held     map[model.UUID]time.Time         // the topics that are being undeleted, with the end of the hold
}

// apply updates the index, and returns the topics whose entries have changed.
func (x *deletedTopics) apply(img *image.Image, d *image.Delta) (changed []model.UUID) {
	for res := range d.Configs {
		if id, ok := trash.IDOf(res); ok {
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
			x.restored[id], _ = e.Partitions() // the controller has read them to restore the topic
		}
	}
	x.any.Store(len(x.byName) > 0)
}

// named returns the IDs of the entries whose topics had a name when they were deleted.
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

// Undeleting reports whether a deleted topic may be back although this broker's metadata does not show it
// yet. It is safe to call from any goroutine.
func (t *Trash) Undeleting(topic model.UUID) bool {
	t.index.mu.Lock()
	defer t.index.mu.Unlock()
	return time.Now().Before(t.index.held[topic])
}
