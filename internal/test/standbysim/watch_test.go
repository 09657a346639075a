package standbysim

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/memcluster"
)

const (
	// staleAfter is the age of a checkpoint at which a standby must no longer be working, with the time of a request.
	staleAfter = 31 * time.Second
	// lagUnknownAfter is for how long after its last response the source's end may count as known.
	lagUnknownAfter = 13 * time.Second
)

// watch checks the statuses of both clusters until the run ends.
func (w *world) watch() {
	for _, s := range w.sites() {
		pause := time.Second + w.upTo(2*time.Second)
		w.background.Go(func() {
			client := s.client()
			defer client.Close()
			for retry.Sleep(w.ctx, pause) == nil {
				w.inspect(s, client)
			}
		})
	}
}

func statusOf(ctx context.Context, client *kgo.Client) (standbyop.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	req := standbyop.StatusRequest{Name: standbyName, Partitions: true}
	resp, err := operation.Call[standbyop.StatusResponse](ctx, client, standbyop.Describe, req)
	if err != nil {
		return standbyop.Status{}, err
	}
	return resp.Standbys[0], nil
}

func (w *world) inspect(s *site, client *kgo.Client) {
	disturbances := s.disturbances.Load()
	asked := time.Now()
	status, err := statusOf(w.ctx, client)
	if err != nil || status.Definition.Ended {
		return
	}
	w.checkStatus(s, status, asked)
	// The offsets are read twice, because a rewind lowers them and then the ends. A former source keeps its own for as
	// long as the group has members there, which it may have from before a power failure.
	before, beforeErr := groupOffsets(w.ctx, client, copiedOffsets)
	ends, endsErr := kadm.NewClient(client).ListEndOffsets(w.ctx, topicNames()...)
	after, afterErr := groupOffsets(w.ctx, client, copiedOffsets)
	again, againErr := statusOf(w.ctx, client)
	// A leader that has been replaced may respond with an earlier end.
	isIntact := disturbances%2 == 0 && s.disturbances.Load() == disturbances
	if !isIntact || beforeErr != nil || endsErr != nil || afterErr != nil || againErr != nil || again.Definition.Ended {
		return
	}
	w.lock.Lock()
	defer w.lock.Unlock()
	for p, offset := range before {
		end, err := admin.OffsetOf(ends, p.Topic, p.Partition)
		if err != nil || w.hasLossIn(p.Topic) {
			continue
		}
		w.count(checkedOffsets)
		// An offset in a gap is reported as the gap's end, also before the placeholder is copied. Consumers wait there.
		if offset = min(offset, after[p]); offset > end && !s.endsInGapTo(p, end, offset) {
			w.violation("M3: the group is at %d in %v of %s, which ends at %d", offset, p, s.name, end)
		}
	}
	if status.State == condition.Working && again.State == condition.Working {
		w.checkCheckpoint(s, status.Checkpoint.Time, ends)
	}
}

// endsInGapTo reports whether a node knows of a gap from the end of a log to an offset.
func (s *site) endsInGapTo(p partition, end, offset int64) bool {
	return slices.ContainsFunc(s.running(), func(n *memcluster.Node) bool {
		return gap.OfPartition(n.Image(), p).Skip(end) == offset
	})
}

// checkStatus returns whether some partition has stopped.
func (w *world) checkStatus(s *site, status standbyop.Status, asked time.Time) (stopped bool) {
	for _, t := range status.Topics {
		for _, p := range t.Partitions {
			if p.Missed != nil && t.Name != events {
				w.violation("M2: %s-%d has missed %v, but the source has deleted nothing", t.Name, p.Index, p.Missed)
			}
			if p.Stop != nil && !strings.HasPrefix(t.Name, sidePrefix) {
				stopped = true
				w.checkStop(s, partition{Topic: t.Name, Partition: p.Index}, p.Stop)
			}
		}
	}
	isStale := status.Checkpoint == nil || asked.Sub(status.Checkpoint.Time) > staleAfter
	if status.State == condition.Working && (stopped || isStale) {
		w.violation("M4: %s is working, with the checkpoint %+v; stopped: %v", s.name, status.Checkpoint, stopped)
	}
	cut := w.cutSince.Load()
	if cut != nil && asked.Sub(*cut) > lagUnknownAfter && status.Lag != nil && !status.Definition.Ended {
		w.violation("M4: %s has the lag %d, although the link has been cut for %v",
			s.name, *status.Lag, asked.Sub(*cut))
	}
	return stopped
}

func (w *world) checkStop(s *site, p partition, stop *mirror.Stop) {
	w.lock.Lock()
	defer w.lock.Unlock()
	hasLost := slices.ContainsFunc(w.losses, func(x *loss) bool { return x.partition == p && x.site == s.other })
	isTrue := stop.Cause == mirror.Truncated && hasLost || stop.Cause == mirror.Compacted && w.kinds[p.Topic].forgetful
	isLeft := stop.Cause == failover // by one that a fault has struck; it must still end with all topics promoted
	if !isTrue && !isLeft {
		w.violation("M2: %v has stopped in %s: %s: %s", p, s.name, stop.Cause, stop.Detail)
	}
}

// checkCheckpoint checks that a standby reaches all that its source had acknowledged at some time.
func (w *world) checkCheckpoint(s *site, at time.Time, ends kadm.ListedOffsets) {
	w.count(checkedStatuses)
	for _, e := range w.entries {
		if e.site == s || e.acked.IsZero() || !e.acked.Before(at) || e.leftBehind {
			continue
		}
		end, err := admin.OffsetOf(ends, e.Topic, e.Partition)
		if err == nil && e.offset >= end && !w.mayBeLost(e) {
			w.violation("M4: %s is working, with a checkpoint after %v, but ends at %d", s.name, e, end)
			return
		}
	}
}
