package node

import (
	"sync"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// metadataWatchers are the functions that the services inside a node have given to WatchMetadata.
type metadataWatchers struct {
	mu  sync.Mutex
	all []func()
}

// WatchMetadata calls changed now, and again whenever the topics, the standbys or the deleted users in Image have
// changed. The calls may be concurrent. The function must not block, because the next image waits for it.
func (n *Node) WatchMetadata(changed func()) {
	n.watchers.mu.Lock()
	n.watchers.all = append(n.watchers.all, changed)
	n.watchers.mu.Unlock()
	changed()
}

func (w *metadataWatchers) notify() {
	w.mu.Lock()
	all := w.all
	w.mu.Unlock()
	for _, changed := range all {
		changed()
	}
}

func changesStandbys(d *image.Delta) bool {
	for res := range d.Configs {
		if mirror.IsResource(res) {
			return true
		}
	}
	return false
}
