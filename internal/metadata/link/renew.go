package link

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// A broker accepts writes only while it has a Lease (lease.go), which successful heartbeats renew. If heartbeats were
// the only way, stopping the controllers for maintenance would stop all producers a few seconds later, although the
// metadata cannot change without a controller. When heartbeats fail, the broker therefore probes the voters and the
// other brokers (probe.go). It keeps the lease if no quorum can be working, or if it has all metadata that the active
// controller has committed. If most voters are merely silent, they may be working behind a network partition, and the
// lease expires.

const (
	// A probe starts when 1/probeFraction of the lease's term has passed since the last renewal, and takes at most as
	// long. Two probes therefore fit into the rest of the term.
	probeFraction = 4
	// probePause is the shortest time between two probes.
	probePause = 500 * time.Millisecond
)

// heartbeatAccepted extends the lease after a heartbeat, sent at the given time, has left the broker unfenced.
func (l *Link) heartbeatAccepted(sent time.Time) {
	lease := l.cfg.Lease
	switch {
	case lease == nil:
	case l.cfg.Cluster.OnlyVoter():
		lease.waive()
	case lease.Expired():
		l.contactRestored.Raise()
	default:
		lease.extend(sent)
		l.watchLease()
	}
}

// regainLease renews an expired lease when heartbeats succeed again. The controller unfences a returning broker even if
// its metadata is outdated, so the broker must first apply the records that it has missed.
func (l *Link) regainLease(ctx context.Context) error {
	for {
		select {
		case <-l.contactRestored:
		case <-ctx.Done():
			return nil
		}
		asked := time.Now()
		if end, err := l.cfg.Controller.Committed(ctx); err == nil {
			l.renewAt(ctx, max(end, l.cfg.Source.HighWatermark()), asked)
		}
	}
}

// renewAt renews the lease once the broker has applied the metadata log up to end, which was the active
// controller's high watermark at asOf or later.
func (l *Link) renewAt(ctx context.Context, end model.Offset, asOf time.Time) {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Lease.term/probeFraction)
	defer cancel()
	if end != model.NoOffset && l.waitApplied(ctx, end-1) == nil {
		l.cfg.Lease.renew(asOf)
	}
}

// keepLease probes the cluster whenever heartbeats have not renewed the lease for a while. It also logs when the lease
// expires and returns.
func (l *Link) keepLease(ctx context.Context) error {
	lease := l.cfg.Lease
	interval := lease.term / probeFraction
	expired := false
	for round := range retry.Every(interval).Loop(ctx) {
		if lease.left() <= lease.term-interval {
			l.renewByProbe(ctx, interval)
		}
		was := expired
		expired = lease.Expired()
		switch {
		case expired && !was:
			l.cfg.Log.Error("cut off from the controllers; rejecting writes, because the metadata may be outdated")
		case was && !expired:
			l.cfg.Log.Info("the metadata is current again; accepting writes")
		}
		untilDue := lease.left() - (lease.term - interval)
		round.SetPause(min(max(untilDue, probePause), interval))
	}
	return nil
}

// renewByProbe probes the cluster once, and renews the lease as far as the result allows.
func (l *Link) renewByProbe(ctx context.Context, timeout time.Duration) {
	asked := time.Now()
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found := l.cfg.Cluster.probe(limited, model.NodeID(l.cfg.Registration.BrokerID))
	switch found.conclusion() {
	case controllerActive:
		l.renewAt(ctx, found.committed(), asked)
	case nothingMissed:
		l.cfg.Lease.renew(asked)
	case quorumDown:
		// The metadata cannot change now, but it may have changed while the lease was expired. So only a running lease
		// continues.
		l.cfg.Lease.extend(asked)
	case maybeCutOff:
	}
}

// A conclusion summarizes a probe: whether the cluster's metadata can have changed without this broker's knowledge.
type conclusion int8

const (
	maybeCutOff      conclusion = iota // a controller may be changing the metadata
	controllerActive                   // the active controller has reported its high watermark
	quorumDown                         // no controller can change the metadata now
	nothingMissed                      // as quorumDown, and all other brokers see this broker as unfenced
)

func (s probeResult) conclusion() conclusion {
	possible := 0 // voters that may belong to a working quorum
	for _, v := range s.voters {
		if !v.outOfQuorum {
			possible++
		}
	}
	switch {
	case s.committed() != model.NoOffset:
		return controllerActive
	case len(s.voters) == 0, possible > len(s.voters)/2:
		return maybeCutOff
	case slices.Contains(s.brokers, seesFenced): // as when a firewall makes the controllers look stopped
		// The controllers look stopped, but one of them has fenced this broker.
		return maybeCutOff
	case slices.Contains(s.brokers, noView):
		return quorumDown
	}
	return nothingMissed
}

// committed returns the active controller's high watermark, or model.NoOffset.
func (s probeResult) committed() model.Offset {
	end := model.NoOffset
	for _, v := range s.voters {
		if v.active {
			end = max(end, v.committed)
		}
	}
	return end
}
