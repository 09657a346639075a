package host

import (
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/host/workcheck"
)

// watchStoredWork makes a broker report the cluster's connectors, views and tables, whichever services it has itself.
// It returns nil for a node that is only a controller.
func watchStoredWork(n local.Node) *workcheck.Watcher {
	if !n.Settings.IsBroker() {
		return nil
	}
	w := workcheck.Watch(workcheck.Broker{
		ID:            n.Settings.NodeID(),
		Image:         n.Running.Image,
		Settings:      n.Running.CurrentSettings,
		LogStart:      n.Running.LogStart,
		HighWatermark: n.Running.HighWatermark,
		Unread:        n.Running.Unread,
		ClientOptions: n.SelfOptions(),
	})
	n.Running.AddParts(w.Parts)
	n.Running.Broker().Readers().SetJobSource(w.Jobs)
	serveHaltedTopics(n, w)
	return w
}
