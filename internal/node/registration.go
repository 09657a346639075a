package node

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/socket"
)

// endpoints converts listeners to the endpoints to register, with the ports that were actually
// bound.
func (n *Node) endpoints(ls []config.Listener) []image.Endpoint {
	var out []image.Endpoint
	for _, l := range ls {
		out = append(out, image.Endpoint{
			Name:     l.Name,
			Host:     l.Host,
			Port:     n.boundPort(l),
			Protocol: config.ProtocolNumber(l.Protocol),
		})
	}
	return out
}

func (n *Node) boundPort(l config.Listener) uint16 {
	if l.Port != 0 {
		return uint16(l.Port)
	}
	_, text, err := net.SplitHostPort(n.Addr(l.Name))
	if err != nil {
		return 0
	}
	port, _ := strconv.ParseUint(text, 10, 16)
	return uint16(port)
}

// features returns the feature ranges that this node registers, as a broker and as a controller.
func features() []image.FeatureRange {
	var out []image.FeatureRange
	for _, f := range feature.Supported() {
		out = append(out, image.FeatureRange{Name: f.Name, Min: f.Min, Max: f.Max})
	}
	return append(out, image.FeatureRange{Name: defaults.Feature, Max: 1})
}

// registration builds the broker's BrokerRegistration request.
func (n *Node) registration() *kmsg.BrokerRegistrationRequest {
	s := n.cfg.Settings
	req := kmsg.NewPtrBrokerRegistrationRequest()
	req.SetVersion(4)
	req.BrokerID = int32(s.NodeID())
	req.ClusterID = n.clusterID.String()
	req.IncarnationID = model.RandomUUID(n.rand.Uint64)
	req.PreviousBrokerEpoch = -1
	for _, ep := range n.endpoints(s.Advertised()) {
		l := kmsg.NewBrokerRegistrationRequestListener()
		l.Name = ep.Name
		l.Host = n.hostname(ep.Host)
		l.Port = ep.Port
		l.SecurityProtocol = ep.Protocol
		req.Listeners = append(req.Listeners, l)
	}
	for _, f := range append(features(), n.ownFeatures()...) {
		rf := kmsg.NewBrokerRegistrationRequestFeature()
		rf.Name = f.Name
		rf.MinSupportedVersion = f.Min
		rf.MaxSupportedVersion = f.Max
		req.Features = append(req.Features, rf)
	}
	if rack := s.String(config.BrokerRack); rack != "" {
		req.Rack = &rack
	}
	if whole, epoch := n.previousEpoch(); whole {
		req.PreviousBrokerEpoch = int64(epoch)
	}
	complete := controller.CompleteDirs{}
	for _, dir := range n.logDirs {
		if whole, epoch := dir.Complete(); whole {
			complete[dir.ID()] = epoch
		}
	}
	complete.AddTo(req)
	return req
}

// ownFeatures returns the features of Ottla that a broker registers.
func (n *Node) ownFeatures() []image.FeatureRange {
	own := []image.FeatureRange{
		{Name: feature.Compaction, Max: 1},
		{Name: feature.Load, Max: 1},
		{Name: feature.Operations, Max: 1},
		{Name: feature.SchemaValidation, Max: 1},
		{Name: feature.ShareWaits, Max: 1},
		{Name: feature.ShareOrder, Max: 1},
		{Name: feature.Skips, Max: 1},
		{Name: trash.Feature, Max: 1},
		{Name: mirror.Feature, Max: 1},
		{Name: controller.LeaseFeature, Max: 1},
	}
	if n.cfg.Settings.Bool(config.RemoteLogStorageSystemEnable) {
		own = append(own, image.FeatureRange{Name: feature.Tiering, Max: 1})
	}
	if !n.cfg.Settings.HasOwnStore() {
		own = append(own, image.FeatureRange{Name: feature.ClusterStore, Max: 1})
	}
	if n.cfg.Settings.TiersInClusterStore() {
		own = append(own, image.FeatureRange{Name: feature.ClusterTiering, Max: 1})
	}
	for _, omission := range backupop.UnstatedOmissions(n.cfg.Settings) {
		own = append(own, image.FeatureRange{Name: omission.Feature(), Max: 1})
	}
	return own
}

// previousEpoch returns whether all log directories still have every record that the previous
// incarnation acknowledged, and that incarnation's broker epoch. If a directory is offline, this is
// unknown and it returns false.
func (n *Node) previousEpoch() (bool, model.BrokerEpoch) {
	last := model.BrokerEpoch(-1)
	if len(n.offline) > 0 {
		return false, last
	}
	for i, f := range n.logDirs {
		ok, epoch := f.Complete()
		if !ok || i > 0 && epoch != last { // a directory that missed an incarnation lacks that incarnation's writes
			return false, -1
		}
		last = epoch
	}
	return len(n.logDirs) > 0, last
}

// registerController registers this controller with the active one (KIP-919), so that clients and
// tools can find it and features are upgraded only if all controllers support them.
func (n *Node) registerController(ctx context.Context) error {
	req := n.controllerRegistration()
	for range retry.Doubling(10*time.Millisecond, time.Second).Loop(ctx) {
		if n.knowsController(req.IncarnationID) {
			return nil
		}
		resp, err := n.active.Do(ctx, req)
		if err == nil {
			r := resp.(*kmsg.ControllerRegistrationResponse)
			if err = kerr.ErrorForCode(r.ErrorCode); err == nil {
				return nil
			}
		}
		if ctx.Err() == nil {
			n.log(nodeLogger).Debug("controller registration failed; retrying", "error", err)
		}
	}
	return nil
}

func (n *Node) knowsController(incarnation model.UUID) bool {
	c, ok := n.quorum.Metadata().Image().Controller(n.cfg.Settings.NodeID())
	return ok && c.Incarnation == incarnation
}

func (n *Node) controllerRegistration() *kmsg.ControllerRegistrationRequest {
	req := kmsg.NewPtrControllerRegistrationRequest()
	req.ControllerID = int32(n.cfg.Settings.NodeID())
	req.IncarnationID = n.incarnation
	for _, ep := range n.endpoints(n.cfg.Settings.ControllerListeners()) {
		l := kmsg.NewControllerRegistrationRequestListener()
		l.Name = ep.Name
		l.Host = n.hostname(ep.Host)
		l.Port = ep.Port
		l.SecurityProtocol = ep.Protocol
		req.Listeners = append(req.Listeners, l)
	}
	for _, f := range features() {
		rf := kmsg.NewControllerRegistrationRequestFeature()
		rf.Name = f.Name
		rf.MinSupportedVersion = f.Min
		rf.MaxSupportedVersion = f.Max
		req.Features = append(req.Features, rf)
	}
	return req
}

// hostname returns host, or the machine's canonical host name if host is empty.
func (n *Node) hostname(host string) string {
	if host != "" {
		return host
	}
	n.resolved.Do(func() {
		n.canonical = socket.Hostname()
		if _, real := n.cfg.Network.(osNetwork); real {
			n.canonical = socket.CanonicalHostname()
		}
	})
	return n.canonical
}
