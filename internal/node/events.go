package node

import (
	"context"
	"slices"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
)

// openEvents loads the history of destructive events, and adds an unclean stop of the last run to it.
func (n *Node) openEvents(context.Context) error {
	file := destructive.File{
		FS:      n.cfg.FS,
		Dir:     n.metaDir,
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
	for _, dir := range n.logDirs {
		if dir != n.meta {
			n.events.Absorb(destructive.File{FS: dir.Watched(n.cfg.FS), Dir: dir.Path(), Cluster: file.Cluster})
		}
	}
	return nil
}

// serveEvents serves reportop.EventsOperation on a broker listener.
func (s selfReport) serveEvents(
	ctx context.Context, by operation.Caller, req reportop.EventsRequest,
) (resp reportop.EventsResponse, err error) {
	if model.NodeID(req.Node) == s.settings().NodeID() {
		resp.Entries = s.events.Entries()
	} else {
		resp, err = relay[reportop.EventsResponse](ctx, s, req.Node, 0, reportop.EventsOperation, req)
	}
	resp.Entries = slices.DeleteFunc(resp.Entries, func(x destructive.Entry) bool {
		ofCluster := x.Topic == "" || x.Topic == model.MetadataTopic
		return !ofCluster && !by.MaySee(acl.Describe, acl.Topic, x.Topic)
	})
	return resp, err
}

// serveOwnEvents serves reportop.EventsOperation on a controller listener, for a broker that passes the request on.
func (s selfReport) serveOwnEvents(
	_ context.Context, _ operation.Caller, req reportop.EventsRequest,
) (reportop.EventsResponse, error) {
	if err := s.checkNode(req.Node); err != nil {
		return reportop.EventsResponse{}, err
	}
	return reportop.EventsResponse{Entries: s.events.Entries()}, nil
}
