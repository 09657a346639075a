package node

import (
	"context"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Do sends a request to the active controller, which may be in this process. It implements
// link.Controller.
func (n *Node) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return n.route.Do(ctx, req)
}

// Forward sends a request to the active controller on behalf of a client of this node.
func (n *Node) Forward(ctx context.Context, req kmsg.Request, who controller.Requester) (kmsg.Response, error) {
	return n.route.Forward(ctx, req, who)
}

// controllerVersions returns the API versions of the active controller, if it is another node.
func (n *Node) controllerVersions() wire.Versions {
	if n.quorum == nil {
		return n.remote.Versions()
	}
	return n.active.Versions()
}

// Committed requests the committed metadata offset from the active controller.
func (n *Node) Committed(ctx context.Context) (model.Offset, error) {
	return n.route.Committed(ctx)
}

// Image returns the current metadata image.
func (n *Node) Image() *image.Image {
	if n.broker == nil {
		return n.metadata().Image()
	}
	return n.broker.Image()
}

// settings returns the effective configuration, including a broker's dynamic configs.
func (n *Node) settings() *config.Config {
	if n.broker == nil {
		return n.cfg.Settings
	}
	return n.broker.Settings()
}

// knownImage returns the current metadata image, or an empty one before the metadata log is open.
func (n *Node) knownImage() *image.Image {
	if log := n.known.Load(); log != nil {
		return log.Image()
	}
	return image.Empty()
}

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

func (n *Node) metadataLogFull() bool {
	if n.quorum != nil {
		return n.quorum.Full()
	}
	return n.replica.Full()
}
