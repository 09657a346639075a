package quorum

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// This file starts and closes a controller's quorum member. Its state is spread over a snapshot, the metadata log, the
// Raft log and the state file, and a crash can leave them at different points. After a power failure, for example, the
// Raft log may have the records up to offset 120, while the metadata log, which is not synced, ends at 100. Open builds
// the image up to 100, finds the Raft entry that ends there, and tells Raft that this entry was the last applied. The
// remaining records are then applied again in the ordinary way.

const (
	metadataDirName = model.MetadataTopic + "-0"
	failedFile      = ".ottla_metadata_disk_failed" // in metadata.log.dir; see storage.Syncer.Sound
	raftDirName     = "raft"
	// raftSegment is the segment size of the Raft log. It is also the maximum entry size, and the
	// unit in which trimming frees disk space.
	raftSegment = MaxFrame
)

// Open recovers a consistent state from disk: the snapshot recorded in the state file, the metadata
// log after it, and the Raft entries after that. An empty directory is initialized as a new quorum
// with cfg.Voters. A directory that Apache Kafka wrote last is taken over (adopt.go). Call Run to
// participate in the quorum.
func Open(cfg Config) (*Quorum, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	q := &Quorum{
		cfg: cfg, dir: join(cfg.Dir, metadataDirName), cluster: clusterKey(cfg.ClusterID),
		done:      make(chan struct{}),
		observers: make(map[observerKey]Observer),
		conflicts: conflictReports{nodes: map[model.NodeID]conflictReport{}},
	}
	q.inbox.ready = wakeup.New()
	if err := q.open(); err != nil {
		return nil, fmt.Errorf("metadata log in %s: %w", q.dir, errors.Join(err, q.closeFiles()))
	}
	return q, nil
}

func (q *Quorum) open() error {
	cfg := &q.cfg
	// Check for corruption first. Opening a log truncates it at the first invalid batch, which would hide the loss.
	checked, err := repairFiles(cfg)
	if err != nil {
		return err
	}
	raftDir := join(q.dir, raftDirName)
	if err := cfg.FS.MkdirAll(raftDir, 0o755); err != nil {
		return err
	}
	for _, dir := range []string{cfg.Dir, q.dir} {
		if err := cfg.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	file, st, found, err := openState(cfg.FS, q.dir)
	if err != nil {
		return err
	}
	q.writer = &writer{
		fs:                 cfg.FS,
		dir:                q.dir,
		file:               file,
		inbox:              &q.inbox,
		log:                cfg.Log,
		events:             cfg.Events,
		now:                cfg.Now,
		send:               q.send,
		onInstall:          q.onInstall,
		onSnapshotRecorded: q.onSnapshotRecorded,
		onFull:             q.onFull,
		ready:              wakeup.New(),
		keep:               uint64(cfg.KeepEntries),
	}
	// f is set if the state must be derived from the metadata log: the directory is new, or Apache Kafka wrote it last.
	var f *kafkaLog
	if !found {
		// Read before opening anything for writing, so that an unsupported directory stays
		// unchanged.
		if f, err = readKafkaLog(cfg.FS, q.dir, cfg.Codecs); err != nil {
			return err
		}
		if err := checkVoters(cfg.Voters); err != nil {
			return err
		}
		if len(cfg.Voters) > 0 { // a joining node gets the log from the leader
			if err := checkKafkaLog(cfg, f); err != nil {
				return err
			}
		}
		st = state{members: members{voters: slices.Clone(cfg.Voters)}, kraft: kraftVersion, blank: len(cfg.Voters) == 0}
	}
	if err := q.openLogs(raftDir); err != nil {
		return err
	}
	if found && checked.kafka && q.kafkaLed(&st) {
		if f, err = readKafkaLog(cfg.FS, q.dir, cfg.Codecs); err != nil {
			return err
		}
	}
	if f != nil {
		if err := q.adopt(f, &st, found); err != nil {
			return err
		}
	}
	stored := slices.Clone(st.voters)
	readdress(st.voters, cfg.Voters)
	if err := q.findSelf(&st.members); err != nil {
		return err
	}
	if err := q.load(&st); err != nil {
		return err
	}
	q.storedVoters = slices.Concat(q.core.logged.voters, stored)
	// Persist the recovered state before Raft sends any message.
	if err := file.write(&st, true); err != nil {
		return err
	}
	return q.start(&st)
}

// checkVoters verifies that the voters have distinct Raft IDs, which are derived from the directory IDs.
func checkVoters(voters []Voter) error {
	seen := map[uint64]bool{}
	for _, v := range voters {
		if v.DirectoryID == model.ZeroUUID || seen[v.raftID()] {
			return fmt.Errorf("voter %d has directory ID %s, but directory IDs must be non-zero and unique",
				v.ID, v.DirectoryID)
		}
		seen[v.raftID()] = true
	}
	return nil
}

// readdress copies the configured addresses to the current voters. A new leader writes them to the
// metadata log (announce). It never changes the membership, which only the log determines.
func readdress(inForce, configured []Voter) {
	for i, v := range inForce {
		for _, n := range configured {
			if n.DirectoryID == model.ZeroUUID {
				n.DirectoryID = v.DirectoryID // configured without a directory ID
			}
			if n.DirectoryID == v.DirectoryID && n.ID == v.ID && n != v {
				inForce[i] = n
			}
		}
	}
}

// findSelf looks up this node among the members. A non-member is accepted only if Config.Join is
// set.
func (q *Quorum) findSelf(m *members) error {
	q.self = Voter{ID: q.cfg.NodeID, DirectoryID: q.cfg.DirectoryID}
	if v, ok := m.byRaft(q.self.raftID()); ok {
		if v.ID != q.cfg.NodeID {
			return fmt.Errorf("directory %s belongs to voter %d, but node.id is %d", v.DirectoryID, v.ID, q.cfg.NodeID)
		}
		q.self = v
		return nil
	}
	if q.cfg.Join {
		return nil
	}
	voters := m.voters
	return fmt.Errorf(
		"directory %s of node %d is not among the voters %v: a voter with a new disk is a new voter and must be added",
		q.cfg.DirectoryID, q.cfg.NodeID, voters)
}

func (q *Quorum) openLogs(raftDir string) error {
	cfg := &q.cfg
	q.disk = storage.NewSyncer(storage.SyncerConfig{
		FS:      cfg.FS,
		Path:    cfg.Dir,
		Syncs:   2,
		Open:    64,
		Codecs:  cfg.Codecs,
		Metrics: cfg.Metrics,
		Log:     cfg.Log,
		Now:     cfg.Now,
		Mark:    failedFile,
	})
	rlog, err := storage.OpenLog(raftDir, logOptions(raftSegment), q.disk)
	if err != nil {
		return fmt.Errorf("raft log: %w", err)
	}
	q.rlog = &raftLog{
		log: rlog, codecs: cfg.Codecs, build: cfg.Codecs.NewBuilder(batch.Plain(0, 0)),
		now: func() int64 { return cfg.Now().UnixMilli() },
	}
	if q.meta, err = openMetadata(cfg.FS, q.dir, cfg.SegmentBytes, q.disk); err != nil {
		return err
	}
	q.meta.codecs = cfg.Codecs
	q.meta.corrupt = q.onCorrupt
	q.writer.rlog = q.rlog
	q.writer.meta = q.meta
	return nil
}

func logOptions(segment int32) storage.LogOptions {
	return storage.LogOptions{
		NoProducers: true,
		Config: storage.LogConfig{
			SegmentBytes: segment, SegmentMs: 1<<62 - 1,
			// No automatic syncs: the writer syncs each group of Raft entries once, and never syncs
			// the metadata log.
			FlushMessages: storage.Never, FlushMs: storage.Never, DeleteDelayMs: -1,
		},
	}
}

// openMetadata opens the metadata log of a voter or a Replica, without loading an image.
func openMetadata(fsys vfs.FS, dir string, segment int32, disk *storage.Syncer) (*MetadataLog, error) {
	o := logOptions(segment)
	o.TopicID = model.OneUUID // the topic ID in Kafka's partition.metadata
	floor, err := readProducerFloor(fsys, dir)
	if err != nil {
		return nil, err
	}
	log, err := storage.OpenLog(dir, o, disk)
	if err != nil {
		return nil, err
	}
	return &MetadataLog{log: log, fs: fsys, dir: dir, changed: make(chan struct{}), producerFloor: floor}, nil
}

// load initializes core and the logs' in-memory state from disk. It corrects the term and commit
// index in st from the logs, and trims the logs as st records.
func (q *Quorum) load(st *state) error {
	c := &q.core
	c.kraft = st.kraft
	c.conf = st.conf()
	q.setMembers(st.members)
	if err := q.loadMetadata(st); err != nil {
		return err
	}
	applied, dataEnd, err := q.scanRaft(st)
	if err != nil {
		return err
	}
	if dataEnd < c.end {
		return fmt.Errorf(
			"%w: the metadata log ends at offset %d, but the Raft log, which is synced first, ends at offset %d",
			ErrCorrupt, c.end, dataEnd)
	}
	c.applied = applied
	// The stored commit index is synced only after a delay (stateSyncDelay), so it can lag. Raise it to cover the
	// metadata log, which contains only committed entries.
	st.commit = min(max(st.commit, applied.index), q.rlog.last)
	if n := len(q.rlog.terms); n > 0 {
		st.term = max(st.term, q.rlog.terms[n-1].term)
	}
	st.synced = synced{last: position{index: q.rlog.last}, end: dataEnd} // opening the log has synced it
	if st.synced.last.term, err = q.rlog.Term(q.rlog.last); err != nil {
		return err
	}
	now := q.cfg.Now()
	c.moved = now
	c.snapshots.newest = st.snapshot
	c.snapshots.at = now
	if err := cleanSnapshots(q.cfg.FS, q.dir, q.keptSnapshots(st)...); err != nil {
		return err
	}
	q.meta.img = c.img
	q.meta.last = c.end
	q.meta.epochs = c.logged.epochs
	q.meta.snapshot = st.snapshot
	return nil
}

// keptSnapshots returns the two newest snapshots. The older snapshot is kept so that a corrupt newer snapshot can be
// rebuilt from it and the metadata log.
func (q *Quorum) keptSnapshots(st *state) []SnapshotID {
	list, _ := q.cfg.FS.ReadDir(q.dir) // cleanSnapshots reports an error
	for _, e := range slices.Backward(list) {
		if id, ok := parseSnapshotName(e.Name()); ok && id.End >= q.meta.log.StartOffset() && id.End < st.snapshot.End {
			return []SnapshotID{st.snapshot, id}
		}
	}
	return []SnapshotID{st.snapshot}
}

// loadMetadata builds the image from the snapshot and the metadata log after it. If the log is not
// contiguous with the snapshot, it is reset to start at the snapshot's end.
func (q *Quorum) loadMetadata(st *state) error {
	c := &q.core
	log := q.meta.log
	c.img = image.Empty()
	c.logged = loggedQuorum{}
	c.end = st.snapshot.End
	if st.snapshot.End > 0 {
		img, logged, err := loadSnapshot(q.cfg.FS, snapshotName(q.dir, st.snapshot), q.cfg.Codecs, st.snapshot)
		if err != nil {
			return err
		}
		c.img = img
		c.logged = logged
	}
	// A crash can lose the log's unsynced end, or interrupt the installation of a leader's snapshot. The Raft log still
	// has every record after the snapshot.
	if log.EndOffset() < c.end || log.StartOffset() > c.end {
		if err := log.TruncateAll(c.end); err != nil {
			return err
		}
	}
	for c.end < log.EndOffset() {
		at := c.end
		err := readLog(log, c.end, log.EndOffset(), 4<<20, func(b batch.Batch) error {
			if b.BaseOffset() != c.end {
				return fmt.Errorf("%w: batch at offset %d of the metadata log, expected %d",
					ErrCorrupt, b.BaseOffset(), c.end)
			}
			img, _, err := replayBatch(q.cfg.Codecs, c.img, b)
			if err == nil && b.Control() {
				err = c.logged.learn(q.cfg.Codecs, b)
			}
			if err != nil {
				return err
			}
			c.img = img
			c.end = b.NextOffset()
			c.last = b.MaxTimestamp()
			c.snapshots.bytes += int64(len(b))
			return nil
		})
		// A read that makes no progress would otherwise repeat forever.
		if err == nil && c.end == at {
			err = fmt.Errorf("%w: no batch at offset %d of the metadata log, which ends at %d",
				ErrCorrupt, at, log.EndOffset())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// scanRaft loads the terms of all entries and finds the last entry that is completely in the
// metadata log. It removes a partial entry from that log. dataEnd is the offset after the last entry's data.
func (q *Quorum) scanRaft(st *state) (applied position, dataEnd model.Offset, err error) {
	l := q.rlog
	l.conf = q.core.conf
	if err := q.connectRaft(st); err != nil {
		return applied, 0, err
	}
	applied = st.at
	dataEnd = st.snapshot.End
	start := model.Offset(l.trim.index)
	for at := start; at < l.log.EndOffset(); {
		from := at
		err := readLog(l.log, at, l.log.EndOffset(), 4<<20, func(b batch.Batch) error {
			e, err := decodeEntry(q.cfg.Codecs, b)
			if err != nil {
				return err
			}
			if e.GetIndex() != uint64(at)+1 || len(l.terms) > 0 && l.terms[len(l.terms)-1].term > e.GetTerm() {
				return fmt.Errorf("%w: raft entry %d of term %d where entry %d was expected",
					ErrCorrupt, e.GetIndex(), e.GetTerm(), at+1)
			}
			at++
			l.enterLocked(e)
			l.evictLocked()
			data, _, err := readEntry(e)
			if err != nil || len(data) == 0 {
				return err
			}
			end, err := endOf(data)
			if err != nil {
				return fmt.Errorf("raft entry %d: %w", e.GetIndex(), err)
			}
			dataEnd = max(dataEnd, end)
			if base := batch.Batch(data).BaseOffset(); base < q.core.end && q.core.end < end {
				return q.dropPartialEntry(st, base)
			}
			if end <= q.core.end && e.GetIndex() > applied.index {
				applied = position{e.GetIndex(), e.GetTerm()}
			}
			return nil
		})
		if err == nil && at == from {
			err = fmt.Errorf("%w: no raft entry at %d, the log ends at %d", ErrCorrupt, at+1, l.log.EndOffset())
		}
		if err != nil {
			return applied, 0, err
		}
	}
	return applied, dataEnd, nil
}

// dropPartialEntry truncates the metadata log to base, and loads the image again. A large entry has several batches,
// and a crash can leave only the first of them in the log. Raft then applies the whole entry again, from base.
func (q *Quorum) dropPartialEntry(st *state, base model.Offset) error {
	if err := q.meta.log.TruncateTo(base); err != nil {
		return fmt.Errorf("truncating the metadata log to offset %d: %w", base, err)
	}
	q.core.snapshots.bytes = 0
	return q.loadMetadata(st)
}

// connectRaft trims the Raft log to the trim point in the state file. A crash may have occurred
// after the state was written and before the log was trimmed.
func (q *Quorum) connectRaft(st *state) error {
	l := q.rlog
	trim := model.Offset(st.trim.index)
	l.trim = st.trim
	l.last = st.trim.index
	start := l.log.StartOffset()
	end := l.log.EndOffset()
	connected := start <= trim && trim <= end
	if connected && start < trim {
		// The last trimmed entry is still on disk, so check that its term matches the state.
		connected = false
		err := readLog(l.log, trim-1, trim, 1, func(b batch.Batch) error {
			connected = b.BaseOffset() == trim-1 && uint64(b.LeaderEpoch()) == st.trim.term
			return nil
		})
		if err != nil {
			return err
		}
	}
	// The state file says that the log keeps some entries from before the snapshot. They were durable, so no crash
	// explains their absence.
	if at := model.Offset(st.at.index); at > trim && (!connected || end < at) {
		return fmt.Errorf("%w: the Raft log has entries %d to %d, but entries %d to %d are required: "+
			"a voter that has lost entries must rejoin with a new directory ID", ErrCorrupt, start+1, end, trim+1, at)
	}
	// The state file already starts after a new snapshot, and the entries on disk are left from before it.
	if !connected {
		return l.reset(st.trim)
	}
	return l.log.AdvanceStart(trim)
}

// endOf returns the offset after an entry's last batch.
func endOf(data []byte) (model.Offset, error) {
	end := model.NoOffset
	for b, err := range batch.All(data) {
		if err != nil {
			return end, tailError(b, err)
		}
		end = b.NextOffset()
	}
	return end, nil
}

// start creates the Raft node. It sends nothing until Run is called.
func (q *Quorum) start(st *state) error {
	c := &q.core
	c.snapshotWait = map[uint64]int{}
	c.refilling = newRefilling(st.refill)
	c.evidence = newEvidence(st.held)
	q.producerFloor.Store(q.meta.producerFloor)
	q.writer.inherited = q.rlog.last
	expireTails(q.cfg.FS, q.dir, q.cfg.Now())
	q.writer.st = *st
	q.writer.self = q.self.raftID()
	q.blank.Store(st.blank)
	q.rlog.hard = &pb.HardState{Term: new(st.term), Vote: new(st.vote), Commit: new(st.commit)}
	if st.snapshot.End > 0 {
		q.rlog.setSnapshot(st.snapshot, st.at, &st.members)
	}
	node, err := raft.NewRawNode(&raft.Config{
		ID:           q.self.raftID(),
		ElectionTick: electionTicks, HeartbeatTick: 1,
		Storage: q.rlog, Applied: c.applied.index,
		// The writer goroutine stores entries while the loop continues.
		AsyncStorageWrites: true,
		MaxSizePerMsg:      1 << 20, MaxCommittedSizePerReady: 16 << 20, MaxInflightMsgs: 256,
		CheckQuorum: true, PreVote: true,
		// A proposal is valid only for the image and offsets of the leader that computed it, so it must not reach
		// another leader (invariant Q4 in quorum.go).
		DisableProposalForwarding: true, StepDownOnRemoval: true,
		Logger: raftLogger{q.cfg.Log.With("part", "raft", "node", q.self.ID)},
	})
	if err != nil {
		return fmt.Errorf("raft: %w", err)
	}
	c.node = node
	c.term = st.term
	q.publishStamp()
	q.publishStatus()
	q.registerMetrics()
	return nil
}

// registerMetrics registers the quorum's metrics.
func (q *Quorum) registerMetrics() {
	m := q.cfg.Metrics
	// Export the corruption counters as zero before any corruption is found.
	corruptions(m)
	m.GaugeFunc("ottla_quorum_incomplete",
		"1 while this controller is refetching a partly lost metadata log from the leader, otherwise 0.",
		func() float64 {
			if q.status.Load().Incomplete {
				return 1
			}
			return 0
		})
	m.GaugeFunc("ottla_quorum_epoch", "Current leader epoch of the metadata quorum, as seen by this node.",
		func() float64 { return float64(q.status.Load().Epoch) })
	m.GaugeFunc("ottla_quorum_leader", "Node ID of the metadata quorum's leader, or -1 if unknown.", func() float64 {
		return float64(q.status.Load().Leader)
	})
	m.GaugeFunc("ottla_quorum_voters", "Number of voters in the metadata quorum.", func() float64 {
		return float64(len(q.status.Load().Voters))
	})
	m.GaugeFunc("ottla_quorum_max_lag", "Lag of the slowest voter, in Raft entries; 0 if this node is not the leader.",
		func() float64 { return q.status.Load().lag() })
	m.GaugeFunc("ottla_metadata_end_offset", "Offset after the last applied metadata record.", func() float64 {
		return float64(q.meta.end())
	})
	m.GaugeFunc("ottla_metadata_snapshot_offset", "End offset of the newest metadata snapshot.", func() float64 {
		id, _ := q.meta.LatestSnapshot()
		return float64(id.End)
	})
}

// Close syncs and closes the files. Run must have returned.
func (q *Quorum) Close() error {
	c := &q.core
	k := &kafkaState{leader: q.nodeOf(c.lead), epoch: epochOf(c.term)}
	err := k.write(q.cfg.FS, q.dir)
	return errors.Join(err, q.closeFiles())
}

// closeFiles closes the files that are open, which after a failed Open may be only some of them.
func (q *Quorum) closeFiles() error {
	var errs []error
	if q.rlog != nil {
		errs = append(errs, q.rlog.log.Close())
	}
	if q.meta != nil {
		errs = append(errs, q.meta.log.Close())
	}
	if q.disk != nil {
		if q.rlog != nil && q.meta != nil && errors.Join(errs...) == nil {
			errs = append(errs, q.disk.ClearFailure())
			// Record where the metadata log ends after a clean stop. The next start then knows that a shorter log is
			// corruption, not a lost unsynced write.
			if q.core.node != nil && q.disk.Failed() == nil {
				q.writer.st.held = q.holdings()
				q.writer.st.synced.closed = q.meta.log.EndOffset()
				errs = append(errs, q.writer.file.write(&q.writer.st, true))
			}
		}
		q.disk.Close()
	}
	if q.writer != nil {
		if err := q.writer.file.f.Sync(); err != nil { // persists the commit index
			errs = append(errs, err)
		}
		errs = append(errs, q.writer.file.close())
	}
	return errors.Join(errs...)
}

// raftLogger forwards Raft's log messages to slog. Raft's Info messages are useful only for
// debugging, so they are logged at debug level.
type raftLogger struct{ log *slog.Logger }

func (l raftLogger) Debug(v ...any)                   {}
func (l raftLogger) Debugf(format string, v ...any)   {}
func (l raftLogger) Info(v ...any)                    { l.log.Debug(fmt.Sprint(v...)) }
func (l raftLogger) Infof(format string, v ...any)    { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l raftLogger) Warning(v ...any)                 { l.log.Warn(fmt.Sprint(v...)) }
func (l raftLogger) Warningf(format string, v ...any) { l.log.Warn(fmt.Sprintf(format, v...)) }
func (l raftLogger) Error(v ...any)                   { l.log.Error(fmt.Sprint(v...)) }
func (l raftLogger) Errorf(format string, v ...any)   { l.log.Error(fmt.Sprintf(format, v...)) }
func (l raftLogger) Fatal(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }
func (l raftLogger) Panic(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Panicf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }

var _ raft.Logger = raftLogger{}
