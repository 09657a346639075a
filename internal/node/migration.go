package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	mathrand "math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A migrator runs the controller of a node that `ottla migrate` has prepared, until the migration is finished. A
// cluster moves from Apache Kafka to Ottla one node at a time, but the two have different Raft protocols. So an Ottla
// controller first follows Kafka's quorum. When all voters run Ottla, they stop their logs and continue from one
// snapshot in Ottla's quorum. That is a hand-over, and the way back uses another. Package migrate decides each move,
// and the migrator performs it and stores the stage.
//
// The node's broker must keep running while its controller is replaced, so the node has two parts:
//
//	host    the Node that Open returns. It locks the directories, and runs the broker as a node without
//	        the controller role would, with a copy of the metadata log in memory.
//	guest   a second Node, with only the controller listeners and the metadata log on disk. It is
//	        closed and rebuilt for each stage.
type migrator struct {
	host   migrationHost
	files  metadataFiles
	logger *slog.Logger

	leaving    bool           // `ottla migrate back` runs this controller to release it to Kafka
	rand       *mathrand.Rand // owned by run
	operations operation.Table
	wake       chan struct{} // capacity 1; another voter has started a hand-over to Kafka

	// storing serializes the changes of record, and is held while they are written.
	storing sync.Mutex

	mu     sync.Mutex
	record migrate.Record
	guest  *guestNode // nil between stages; only run replaces it
}

// migrationHost lists the methods of the host Node that a migrator calls. They can be used only after the host has
// opened its directories, which is later than the creation of the migrator.
type migrationHost interface {
	identity() controllerIdentity
	voterClient() voterClient
	newGuest(rand *mathrand.Rand) *guestNode
}

const (
	migrationFile    = "state.json" // in quorum.HandoverDir
	maxMigrationFile = 1 << 20
	// handoverPoll is the interval at which a voter without a leader asks the others for their stage.
	handoverPoll = 100 * time.Millisecond
)

// findMigration creates the migrator if the node's controller is in a migration. It rejects the directory of a Kafka
// voter that `ottla migrate` has not prepared. It changes no file.
func (n *Node) findMigration(context.Context) error {
	if !n.cfg.Settings.IsController() {
		return nil
	}
	meta, err := format.PeekMeta(n.cfg.FS, n.metaDir)
	if err != nil {
		return nil // the directory is new, or the error is reported when it is opened
	}
	// `ottla migrate` fences the directory, which keeps Apache Kafka from starting on it.
	if !meta.Fenced {
		return n.metadataFiles().rejectKafkaVoter()
	}
	record, err := readMigration(n.cfg.FS, n.metaDir)
	if err != nil {
		return err
	}
	n.migrated = record.Stage == migrate.Finished
	if n.migrated {
		return nil
	}
	n.migration = &migrator{
		host:   n,
		files:  n.metadataFiles(),
		logger: n.log(quorumLogger),
		rand:   n.source(),
		wake:   make(chan struct{}, 1),
	}
	n.migration.registerOperations()
	if record.Stage.Sealed() {
		// During a hand-over the log is replaced by a snapshot, so a crash may have left none.
		return nil
	}
	return n.metadataFiles().requireMetadata()
}

// readMigration returns the stored state of a controller's migration. The stage is empty if the file does not exist.
func readMigration(fsys vfs.FS, metaDir string) (r migrate.Record, err error) {
	name := filepath.Join(quorum.HandoverDir(metaDir), migrationFile)
	text, err := vfs.ReadFile(fsys, name, maxMigrationFile)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	switch {
	case err != nil:
		return r, fmt.Errorf("%s: %w", name, err)
	case r.Version != migrate.RecordVersion:
		return r, fmt.Errorf("%s has version %d, which this release does not support", name, r.Version)
	case r.Stage.Sealed() != (r.Seal != nil), r.Stage.Next() == r.Stage && r.Stage != migrate.Finished:
		// Exactly the sealed stages have a seal, and every valid stage except Finished has a next one.
		return r, fmt.Errorf("%s: invalid stage %q", name, r.Stage)
	}
	return r, nil
}

// load reads the migration's record, or creates it at the first start. The directory must be locked.
func (m *migrator) load() error {
	record, err := readMigration(m.files.fs, m.files.dir)
	if err != nil {
		return err
	}
	if record.Stage != "" {
		m.record = record
		return migrate.CheckStaticVoters(toMigrateVoters(m.files.staticVoters), m.kafkasVoters())
	}
	// A first start usually follows Kafka. But a controller that has replaced a voter with a lost disk is already in
	// Ottla's quorum when it is prepared.
	ottla, err := quorum.OttlaLedLast(m.files.fs, m.files.dir)
	if err != nil {
		return err
	}
	record.Stage = migrate.OttlaQuorum
	if !ottla {
		record.Stage = migrate.Following
		if record.StaticVoters, err = m.files.checkKafkaVoters(); err != nil {
			return err
		}
	}
	dir := quorum.HandoverDir(m.files.dir)
	if err := m.files.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := m.files.fs.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	return m.update(func(r *migrate.Record) error {
		r.Stage = record.Stage
		r.StaticVoters = record.StaticVoters
		return nil
	})
}

// kafkasVoters returns the IDs that controller.quorum.voters must list, or nil if the property may change.
func (m *migrator) kafkasVoters() []int32 {
	if record := m.current(); record.Stage == migrate.Following {
		return record.StaticVoters
	}
	return nil
}

// update changes the record. The change is on disk before it is published, because other voters act on it and a crash
// must not take it back.
func (m *migrator) update(change func(*migrate.Record) error) error {
	m.storing.Lock()
	defer m.storing.Unlock()
	record := m.current()
	record.Version = migrate.RecordVersion
	if err := change(&record); err != nil {
		return err
	}
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	name := filepath.Join(quorum.HandoverDir(m.files.dir), migrationFile)
	if err := vfs.WriteFileSync(m.files.fs, name, text, 0o644); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.record = record
	return nil
}

func (m *migrator) current() migrate.Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.record
}

// report returns the controller's state, as the other voters see it.
func (m *migrator) report() migrate.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.host.identity().report(m.record)
	r.Leaving = m.leaving
	switch {
	case m.record.Seal != nil:
		r.Voters = m.record.Seal.Voters
	case m.guest == nil:
	case m.guest.quorum != nil:
		describeQuorum(m.guest.quorum, &r)
		// After a crash, the node's broker still leads partitions. They must move while there is an active controller,
		// so the hand-over starts only once the broker is fenced.
		broker, registered := m.guest.quorum.Metadata().Image().Broker(m.host.identity().node)
		r.Leaving = r.Leaving && (!registered || broker.Fenced)
	case m.guest.witness != nil:
		r.Voters = toMigrateVoters(m.guest.kafkaVoters())
		r.HasLeader = m.guest.witness.HasLeader()
	}
	return r
}

func describeQuorum(q *quorum.Quorum, r *migrate.Report) {
	status := q.Status()
	r.Voters = toMigrateVoters(status.Voters)
	r.HasLeader = status.Leader != model.NoNode
}

// controllerIdentity identifies a controller to the other voters.
type controllerIdentity struct {
	cluster   model.ClusterID
	node      model.NodeID
	directory model.UUID
}

func (n *Node) identity() controllerIdentity {
	return controllerIdentity{cluster: n.clusterID, node: n.cfg.Settings.NodeID(), directory: n.meta.ID()}
}

// report returns a report that lacks the state of the quorum.
func (id controllerIdentity) report(record migrate.Record) migrate.Report {
	return migrate.Report{
		Record:    record,
		Cluster:   id.cluster.String(),
		Node:      int32(id.node),
		Directory: id.directory.String(),
	}
}

// startMigration is the host's replacement for startQuorum.
func (n *Node) startMigration(ctx context.Context) error {
	m := n.migration
	if err := m.load(); err != nil {
		return err
	}
	// The host's broker fetches the metadata over the network, so it does not depend on the current guest.
	cfg := n.remoteConfig()
	cfg.NodeID = model.NoNode // Kafka would take a Fetch with this node's ID as the voter's acknowledgement
	n.remote = link.NewRemote(cfg)
	var err error
	if n.replica, err = n.openMemoryReplica(n.remote, quorum.History{}); err != nil {
		return err
	}
	n.route = link.NewSwitch(n.remote, n.replica.Metadata())
	n.known.Store(n.replica.Metadata())
	if err := m.openGuest(ctx); err != nil {
		return err
	}
	run, cancel := context.WithCancel(context.Background())
	n.stop = cancel
	n.run(run, "metadata log", n.replica.Run)
	n.run(run, "migration", func(ctx context.Context) error { return m.run(ctx, nil) })
	return nil
}

// run takes part in hand-overs until ctx ends or done, which may be nil, returns true. The guest must
// be open, and is closed at the end.
func (m *migrator) run(ctx context.Context, done func(migrate.Report, voterReports) bool) (err error) {
	defer func() { err = errors.Join(err, m.closeGuest()) }()
	var waiting waitLog
	for {
		if err := m.awaitHandover(ctx); err != nil {
			return err
		}
		// No voter directs a hand-over. Each collects the reports of the others, and derives its own next move.
		self := m.report()
		peers := m.host.voterClient().pollVoters(ctx, self)
		if done != nil && done(self, peers) {
			return nil
		}
		move := migrate.NextMove(self, peers.reports)
		if move.Kind == migrate.Stay {
			waiting.note(m, move.Why)
			_ = retry.Sleep(ctx, handoverPoll)
			continue
		}
		// Check before sealing, because a sealed voter cannot return to its quorum.
		if move.Kind == migrate.SealLog && self.Leaving && self.Stage == migrate.OttlaQuorum {
			if err := m.checkWayBack(self, peers.reports); err != nil {
				return fmt.Errorf("the cluster cannot return to Apache Kafka: %w; start Ottla on this node again", err)
			}
		}
		if err := m.perform(ctx, self, move); err != nil {
			return fmt.Errorf("handing over the metadata quorum: %w", err)
		}
		waiting = waitLog{}
	}
}

// awaitHandover waits until a hand-over is possible. It returns an error if the guest fails or ctx ends.
func (m *migrator) awaitHandover(ctx context.Context) error {
	guest := m.guest
	for ctx.Err() == nil {
		// There is no need to poll the voters while Ottla's quorum runs, or Kafka's has a leader.
		idle := guest.quorum != nil || guest.witness != nil && guest.witness.HasLeader()
		if (m.leaving || !idle) && len(guest.failed) == 0 {
			return nil
		}
		// A guest in Kafka's quorum must notice the loss of its leader. In Ottla's quorum, another voter's request
		// wakes it.
		var poll <-chan time.Time
		if guest.witness != nil {
			poll = time.After(handoverPoll)
		}
		select {
		case err := <-guest.failed:
			return err
		case <-m.wake:
			return nil
		case <-poll:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// waitLog logs why a controller has had no leader, every waitLogInterval.
type waitLog struct{ since, last time.Time }

func (w *waitLog) note(m *migrator, why string) {
	now := time.Now()
	if now.Sub(w.last) > waitLogInterval { // an earlier wait has ended
		w.since = now
	}
	w.last = now
	if why == "" || now.Sub(w.since) < waitLogInterval {
		return
	}
	w.since = now
	m.logger.Warn("no active controller, and the quorum cannot be handed over yet",
		"stage", m.current().Stage, "why", why)
}

func toMigrateVoters(voters []quorum.Voter) []migrate.Voter {
	var out []migrate.Voter
	for _, v := range voters {
		voter := migrate.Voter{ID: int32(v.ID), Listener: v.Listener, Host: v.Host, Port: v.Port}
		if v.DirectoryID != model.ZeroUUID {
			voter.Directory = v.DirectoryID.String()
		}
		out = append(out, voter)
	}
	slices.SortStableFunc(out, func(a, b migrate.Voter) int { return int(a.ID - b.ID) })
	return out
}

func toQuorumVoters(voters []migrate.Voter) ([]quorum.Voter, error) {
	var out []quorum.Voter
	for _, v := range voters {
		dir, err := model.ParseUUID(v.Directory)
		if err != nil {
			return nil, fmt.Errorf("directory ID of voter %d: %w", v.ID, err)
		}
		out = append(out, quorum.Voter{
			ID:          model.NodeID(v.ID),
			DirectoryID: dir,
			Listener:    v.Listener,
			Host:        v.Host,
			Port:        v.Port,
		})
	}
	return out, nil
}
