package migrator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/retry"
)

// A hand-over moves the metadata quorum from Apache Kafka's Raft protocol to Ottla's, or back. If each voter simply
// switched with its own log, both quorums could be active at once, or a lagging voter could lose committed records. So
// a hand-over has three steps, which migrate.NextMove selects and this file performs:
//
//  1. Each voter seals its log: it leaves the quorum, and records where the log ends.
//  2. When all have, the voter with the most up-to-date log writes a snapshot and records a Decision. The others copy
//     both.
//  3. Each voter replaces its log with the snapshot, and joins the new quorum.
//
// The controller runs in a second Node, the guest, which is rebuilt for each stage.

// perform makes one move of a hand-over. A crash at any point leaves a record from which the same
// move, or the next one, follows.
func (m *Migrator) perform(ctx context.Context, self migrate.Report, move migrate.Move) error {
	switch move.Kind {
	case migrate.Decide:
		return m.decide(self, move.Decision)
	case migrate.Adopt:
		return m.adopt(ctx, move)
	}

	// Sealing and installing change the stage, and need a log that no controller has open.
	if err := m.closeGuest(); err != nil {
		return err
	}
	change := m.seal
	if move.Kind == migrate.Install {
		change = m.install
	}
	if err := change(self); err != nil {
		return err
	}
	return m.OpenGuest(ctx)
}

// readLog reads the controller's log, in Ottla's format or in Kafka's as the stage requires. The guest must not have
// the log open.
func (m *Migrator) readLog(stage migrate.Stage) (*quorum.ClosedLog, error) {
	if stage == migrate.OttlaQuorum || stage == migrate.SealedForKafka {
		id := m.cfg.Identity()
		self := quorum.Voter{ID: id.Node, DirectoryID: id.Directory}
		return quorum.ReadOttlaLog(m.files.FS, m.files.Dir, self, m.files.Codecs)
	}
	log, err := quorum.ReadKafkaLog(m.files.FS, m.files.Dir, m.files.Codecs)
	// The voters of a static quorum (kraft.version 0) are in the configuration, and not in the log.
	if err == nil && log.KRaft == 0 {
		log.Voters = m.files.StaticVoters
	}
	return log, err
}

// checkWayBack returns an error if Kafka could not continue with Ottla's quorum as it is now.
func (m *Migrator) checkWayBack(self migrate.Report, peers map[int32]migrate.Report) error {
	q := m.guest.Quorum
	img := q.Metadata().Image()
	if tiered := controller.TieredTopics(img); len(tiered) > 0 {
		return fmt.Errorf("topic %s is tiered", tiered[0])
	}
	if q.Status().KRaft == 0 {
		configured := Voters(m.files.StaticVoters)
		if err := migrate.CheckStaticVoters(configured, migrate.VoterIDs(self.Voters)); err != nil {
			return err
		}
	}
	return migrate.CheckFeatures(maps.Collect(img.Features()), self, peers)
}

// seal records where the closed log ends.
func (m *Migrator) seal(self migrate.Report) error {
	log, err := m.readLog(self.Stage)
	if err != nil {
		return err
	}
	voters := Voters(log.Voters)
	if !slices.Equal(migrate.VoterIDs(voters), migrate.VoterIDs(self.Voters)) {
		// The set of voters has changed since they were polled. Do not seal: the next round polls the new set.
		return nil
	}
	return m.update(func(r *migrate.Record) error {
		if r.Stage != self.Stage {
			return nil // the migration has just been finished
		}
		r.Stage = r.Stage.Next()
		r.Seal = &migrate.Seal{
			Token:  model.RandomUUID(m.rand.Uint64).String(),
			Term:   log.Term,
			Index:  log.Index,
			Epoch:  int32(log.Epoch),
			KRaft:  log.KRaft,
			Voters: voters,
		}
		return nil
	})
}

// decide writes the snapshot from which all voters continue, and records the Decision.
func (m *Migrator) decide(self migrate.Report, d migrate.Decision) error {
	log, err := m.readLog(self.Stage)
	if err != nil {
		return err
	}
	voters, err := toQuorumVoters(d.Voters)
	if err != nil {
		return err
	}
	now := time.Now().UnixMilli()
	id, err := log.WriteSnapshot(m.files.FS, m.files.Dir, voters, model.Epoch(d.Epoch), m.files.Codecs, now)
	if err != nil {
		return err
	}
	d.Features = maps.Collect(log.Image.Features())
	d.SnapshotEnd = int64(id.End)
	d.SnapshotEpoch = int32(id.Epoch)
	return m.recordDecision(d)
}

// adopt copies another voter's Decision. That voter may be changing its stage, so a failed download is
// only logged, and repeated in the next round.
func (m *Migrator) adopt(ctx context.Context, move migrate.Move) error {
	if err := m.downloadSnapshot(ctx, move.From, snapshotOf(move.Decision)); err != nil {
		m.cfg.Log.Info("cannot copy the snapshot of the hand-over; retrying",
			"from", move.From.ID, "error", err)
		_ = retry.Sleep(ctx, handoverPoll)
		return nil
	}
	return m.recordDecision(move.Decision)
}

func (m *Migrator) recordDecision(d migrate.Decision) error {
	return m.update(func(r *migrate.Record) error {
		r.Decision = &d
		return nil
	})
}

func snapshotOf(d migrate.Decision) quorum.SnapshotID {
	return quorum.SnapshotID{End: model.Offset(d.SnapshotEnd), Epoch: model.Epoch(d.SnapshotEpoch)}
}

// install replaces the log with the snapshot of the recorded Decision, and ends the hand-over.
func (m *Migrator) install(self migrate.Report) error {
	d := *self.Decision
	voters, err := toQuorumVoters(d.Voters)
	if err != nil {
		return err
	}
	handover := quorum.Handover{
		Snapshot: snapshotOf(d),
		Epoch:    model.Epoch(d.Epoch),
		KRaft:    d.KRaft,
		Voters:   voters,
		ToKafka:  self.Stage == migrate.SealedForKafka,
	}
	if err := handover.Install(m.files.FS, m.files.Dir, m.files.Codecs); err != nil {
		return err
	}
	m.cfg.Log.Warn("the metadata quorum was handed over",
		"stage", self.Stage.Next(), "offset", d.SnapshotEnd, "epoch", d.Epoch)
	// Leave the sealed stage last, so that a crash repeats the installation. The Decision stays, because other voters
	// may still have to copy it.
	return m.update(func(r *migrate.Record) error {
		r.Stage = r.Stage.Next()
		r.Seal = nil
		if d.KRaft == 0 {
			r.StaticVoters = migrate.VoterIDs(d.Voters)
		}
		return nil
	})
}

// OpenGuest starts the controller for the current stage.
func (m *Migrator) OpenGuest(ctx context.Context) error {
	guest, err := m.cfg.OpenGuest(ctx, m.current().Stage, m.rand)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.guest = guest
	return nil
}

func (m *Migrator) closeGuest() error {
	m.mu.Lock()
	guest := m.guest
	m.guest = nil
	m.mu.Unlock()
	if guest == nil {
		return nil
	}
	return guest.Close()
}
