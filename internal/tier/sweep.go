package tier

import (
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/segment"
)

// A leader that crashes after it has uploaded a segment, but before it has committed the segment to the chain (the
// partition's list of remote segments), leaves objects that retention will never delete. The sweep lists the
// partition's objects and deletes the unused ones. It runs rarely, but sooner after an election or a failed upload.

const (
	// soonSweep bounds the time from an election or a failed upload to the next sweep, and regularSweep is the time
	// between sweeps otherwise. Both are multiples of remote.log.manager.task.interval.ms: by default, an hour and a
	// day.
	soonSweep    = 120
	regularSweep = 24 * soonSweep
	// abandonedAfter is the age at which an unfinished multipart upload is aborted.
	abandonedAfter = 24 * time.Hour
	// missingShown is the number of missing objects that are described, for a partition and in a response.
	missingShown = 20
)

// sweepSoon brings the next sweep forward, because unused objects may have been left behind.
func (s *Service) sweepSoon(t *term) {
	if soon := soonSweep * s.work.interval; time.Until(t.sweepAt) > soon {
		t.sweepAt = time.Now().Add(soon)
	}
}

func (s *Service) sweepIfDue(t *term) {
	if time.Now().Before(t.sweepAt) {
		return
	}
	t.sweepAt = time.Now().Add(regularSweep * s.work.interval)
	err := s.sweep(t)
	if err != nil {
		s.sweepSoon(t)
	}
	s.record(t, stepSweep, err)
}

// sweep deletes the objects of a partition that neither its chain nor a restore point names.
//
// An object that is about to be committed looks unused too. The sweep rules that out without a clock. It runs in the
// same job as the uploads, so no upload of this leader is under way, and it keeps the objects of later leaders.
func (s *Service) sweep(t *term) error {
	// Committing the unchanged chain raises its version, after which no commit that was sent earlier can succeed.
	if err := s.commit(t.ctx, t.p, t.epoch, func(c chain.Chain) (chain.Chain, error) { return c, nil }); err != nil {
		return err
	}
	c := *t.p.Chain()
	used, err := s.audit(t.ctx, t, c)
	if err != nil {
		return err
	}
	// used is nil if objects are missing. An unused object may then be the only copy of their records.
	if used == nil || s.listMayHaveGoneBack() {
		s.sweepSoon(t)
		return nil
	}
	// Readers may still use the entries that have just left the chain. collect deletes them after a delay.
	for _, d := range c.Dropped {
		used[d.Key] = true
	}
	_, _, err = s.deleteListed(t.ctx, t.p.ID(), func(object objstore.Object) bool {
		key, _ := segment.EntryKey(object.Key)
		name, ours := segment.ParseKey(key)
		// An object from before the chain's first epoch belongs to an earlier chain that __ottla_tier has lost, and is
		// kept.
		return ours && !used[key] && name.Epoch >= c.FirstEpoch && name.Epoch <= t.epoch
	})
	if err != nil {
		return err
	}
	prefix := segment.PartitionPrefix(s.cfg.ClusterID, t.p.ID())
	return s.cfg.Store.AbortUploads(t.ctx, prefix, time.Now().Add(-abandonedAfter))
}

// listMayHaveGoneBack reports whether a replica of __ottla_tier is out of sync. If the others have returned from an older
// snapshot, it has commits that name objects which now look unused.
func (s *Service) listMayHaveGoneBack() bool {
	if topic, ok := s.cfg.Broker.Image().Topic(model.TierTopic); ok {
		for _, p := range topic.Partitions() {
			if len(p.ISR) < len(p.Replicas) {
				return true
			}
		}
	}
	return false
}

// add counts a missing object of the entry e, and describes it unless missingShown objects are described already.
func (m *missingObjects) add(p *broker.Partition, e chain.Entry, object string) {
	m.count++
	m.end = max(m.end, e.End)
	if len(m.first) < missingShown {
		m.first = append(m.first, status.Missing{
			Topic:     p.Topic.Name,
			Partition: p.Index,
			Key:       object,
			Start:     int64(e.Start),
			End:       int64(e.End),
		})
	}
}
