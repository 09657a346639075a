package link

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// Heartbeats normally keep the broker's Lease. This file keeps it while they fail for a harmless reason, and gets
// it back after it has expired.

const (
	// A survey starts when a term/surveyFraction has passed since the last renewal, and takes at most as long.
	// Two of them therefore fit into the rest of the term.
	probeFraction = 4
	// surveyPause is the shortest time between two surveys.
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
		wake(l.contactRestored)
	default:
		lease.extend(sent)
		l.watchLease()
	}
}

// regainLease renews an expired lease when heartbeats succeed again. The controller unfences a broker at once, so
// the broker must first apply what it has missed.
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

// keepLease surveys the cluster whenever heartbeats have not renewed the lease for a while.
func (l *Link) keepLease(ctx context.Context) error {
	lease := l.cfg.Lease
	interval := lease.term / probeFraction
	expired := false
	for {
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
		if retry.Sleep(ctx, min(max(untilDue, probePause), interval)) != nil {
			return nil
		}
	}
}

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
		l.cfg.Lease.extend(asked)
	case maybeCutOff:
	}
}

// A conclusion is what a survey shows about the broker's metadata.
type conclusion int8

const (
	maybeCutOff      conclusion = iota // a controller may be changing it
	controllerActive                   // the active controller has reported its high watermark
	quorumDown                         // no controller can change it now
	nothingMissed                      // as quorumDown, and all other brokers confirm that this one was not fenced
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
