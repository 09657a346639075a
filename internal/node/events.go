package node

import (
	"context"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// openEvents loads the history of destructive events, and adds an unclean stop of the last run to it.
func (n *Node) openEvents(context.Context) error {
	file := destructive.File{
		FS:      n.cfg.FS,
		Path:    filepath.Join(n.metaDir, format.EventsFile),
		Cluster: n.clusterID.String(),
		Usable: func() error {
			if n.meta.Full() {
				return storage.ErrFull
			}
			return n.meta.Failed()
		},
	}
	file.CleanStop, file.Rebooted = n.meta.LastStop()
	n.events.Open(file)
	return nil
}
