package node

import (
	"context"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A node whose file has lost authorizer.class.name would serve everything to everyone, next to nodes that enforce the
// cluster's ACLs. Such a node does not start. A node that runs does not stop when the first ACL appears, because that
// happens while a cluster is secured one node at a time; it reports the problem.

func (n *Node) checkOpenings(context.Context) error { return n.cfg.Settings.CheckOpenings() }

func (n *Node) checkStoredACLs(context.Context) error {
	return checkACLs(n.cfg.Settings, n.knownImage())
}

func checkACLs(s *config.Config, img *image.Image) error {
	for range img.ACLs() {
		return s.CheckAuthorizer("the cluster has ACLs")
	}
	return nil
}

// checkACLsOnDisk is checkStoredACLs for a node that has not been opened.
func checkACLsOnDisk(fsys vfs.FS, s *config.Config) error {
	if _, enabled := s.Authorizer(); enabled {
		return nil
	}
	// The properties may belong to another machine with the same paths.
	if meta, err := format.PeekMeta(fsys, s.MetadataLogDir()); err != nil || meta.NodeID != s.NodeID() {
		return nil
	}
	return checkACLs(s, quorum.PeekImage(fsys, s.MetadataLogDir(), batch.NewCodecsWith(decompressionLimits(s))))
}

func (n *Node) ignoredACLParts() []condition.Part {
	if !n.started.Load() || checkACLs(n.cfg.Settings, n.knownImage()) == nil {
		return nil
	}
	return []condition.Part{{
		Kind:  condition.Authorizer,
		Name:  "ACLs",
		State: condition.Failed,
		Cause: "this node has no authorizer, so it ignores the cluster's ACLs, and would not start again",
		Fix:   "set " + string(config.AuthorizerClassName) + ", and restart the node",
	}}
}
