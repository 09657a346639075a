package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/repair"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// This file turns the cluster's metadata into local replicas. When an image says that orders-0 has a replica on this
// node and that broker 2 leads it in epoch 5, the broker opens the log, fences it so that appends from epoch 4 fail,
// and starts to fetch from broker 2. Load does that for the first image, and Apply for each change.
//
// applyRole is the center. A replica may need slow work before it can take its role, such as restoring lost transaction
// markers. That work runs in the background (replica.Preparer) and ends with reapplyRole, so it does not delay the
// metadata of other partitions.

// openersPerScan is the number of logs opened concurrently for each recovery thread.
const openersPerScan = 16

// Load applies the first metadata image. It opens the log of every partition that the image assigns
// to this broker, several at a time per log directory, and marks all other logs as strays. It must
// be called once, before any request arrives.
func (b *Broker) Load(img *image.Image) error {
	b.applying.Lock()
	defer b.applying.Unlock()
	b.loading = true
	defer func() { b.loading = false }()
	b.image.Store(img)
	b.reconfigured(img)
	t := new(table)
	jobs := b.assignedIn(img)
	b.incoming.Store(img)
	b.trash.index.load(img)
	// Move foreign logs away before any log is opened, because a recreated topic may need the same directory name.
	b.markStrays(img)
	parts := make([]*Partition, len(jobs))
	topics := make([]*Topic, len(jobs))
	for i, j := range jobs { // create one Topic for each topic first
		if i > 0 && topics[i-1].ID == j.topic.ID {
			topics[i] = topics[i-1]
			continue
		}
		topics[i] = b.newTopic(img, j.topic.Name, j.topic.ID)
		t.put(topics[i])
	}
	b.fetchers.count = max(1, int(b.Settings().Int(config.NumReplicaFetchers)))
	// Most workers wait for syncs, which a disk can batch. Each log directory limits the number of
	// concurrent recovery scans itself.
	workers := max(1, int(b.Settings().Int(config.NumRecoveryThreadsPerDataDir))*len(b.cfg.LogDirs)*openersPerScan)
	var wg sync.WaitGroup
	var next, opened atomic.Int64
	for range workers {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(jobs)); i = next.Add(1) - 1 {
				parts[i] = b.open(topics[i], jobs[i].index, jobs[i].part)
				n := opened.Add(1)
				if b.cfg.Progress != nil {
					b.cfg.Progress(int(n), len(jobs))
				}
			}
		})
	}
	wg.Wait()
	b.endOtherHistory()
	for i := 0; i < len(parts); { // set all partitions of a topic at once, because each call copies the slice
		topic := topics[i]
		first := i
		for i < len(parts) && topics[i] == topic {
			i++
		}
		topic.setPartitions(parts[first:i])
	}
	for i, p := range parts {
		b.applyRole(p, jobs[i].part)
		b.assigns.check(p, jobs[i].part)
	}

	// Publish the topics. The remaining steps clean up after the last run, and look partitions up in the table.
	b.topics.Store(t)
	b.loaded.Store(true)
	b.forgetMissing()
	b.trash.reviewKept(img)
	b.moves.resume(img)
	b.coordinateDue()
	b.applied(img, nil)
	return nil
}

// endOtherHistory removes the marks of storage.MarkOtherHistory, after the logs have been opened.
func (b *Broker) endOtherHistory() {
	for _, f := range b.cfg.LogDirs {
		if err := f.EndOtherHistory(); err != nil { // the next start then makes the replicas compare their logs again
			b.cfg.Log.Warn("cannot remove the mark of another history", "log_dir", f.Path(), "error", err)
		}
	}
}

// assignedPartition is a partition that an image assigns to this broker.
type assignedPartition struct {
	topic *image.Topic
	index int32
	part  *image.Partition
}

// assignedIn returns the partitions that have a replica on this broker, by topic.
func (b *Broker) assignedIn(img *image.Image) (all []assignedPartition) {
	for topic := range img.Topics() {
		for index, part := range topic.Partitions() {
			if slices.Contains(part.Replicas, b.cfg.NodeID) {
				all = append(all, assignedPartition{topic, index, part})
			}
		}
	}
	return all
}

// Apply applies the next metadata image. The metadata goroutine calls it in order. It does not wait
// for an unresponsive disk (logdir_stalled.go).
func (b *Broker) Apply(img *image.Image, d *image.Delta) {
	b.applying.Lock()
	defer b.applying.Unlock()
	t := b.topics.Load().clone()
	b.incoming.Store(img)
	entries := b.trash.index.apply(img, d)
	var kept []*Partition
	for id, change := range d.Topics { // deletions first: a new topic may reuse the name
		// A delta can span a deletion and an undeletion under another name.
		if hosted, ok := t.byID.Get(string(id[:])); ok && (change.Deleted || hosted.Name != change.Name) {
			kept = append(kept, b.drop(t, hosted, !trash.Gone(img, id))...)
		}
	}
	b.trash.keepLogs(kept) // of all topics together, so that small topics share disk syncs too

	// A topic that becomes read-only must reject writes before its roles change, and a topic that becomes writable must
	// accept them only afterwards (see restrict).
	related := t.withMirrorChanges(d)
	for _, topic := range related {
		b.restrict(topic, img)
	}
	for id, change := range d.Topics {
		topic, ok := img.TopicByID(id)
		if change.Deleted || !ok {
			continue
		}
		for index := range change.Partitions {
			part, _ := topic.Partition(index)
			b.change(t, img, topic, index, part)
			b.partitionChanges.Add(1)
		}
	}
	for _, topic := range related {
		b.reconfigure(topic, img)
	}
	for res := range d.Configs {
		switch erasedIn, isErasure := res.TopicID(pseudotopic.Erasures); {
		case res.Type == image.BrokerConfig, defaults.AffectsAllTopics(res):
			// Broker configs are the defaults of all topic configs.
			b.reconfigured(img)
			t.byName.Scan(func(_ string, topic *Topic) bool {
				b.reconfigure(topic, img)
				return true
			})
		case isErasure:
			if topic, ok := t.byID.Get(string(erasedIn[:])); ok {
				b.reconfigure(topic, img)
				close(*b.erasureAdded.Swap(new(make(chan struct{}))))
			}
		case res.Type == image.TopicConfig:
			if topic, ok := t.byName.Get(res.Name); ok {
				b.reconfigure(topic, img)
			}
		}
	}

	// Publish the result before notifying the components that read it.
	b.topics.Store(t)
	b.image.Store(img)
	b.trash.endLateTxns(entries)
	b.trash.eraseUnneeded(img, entries)
	b.trash.eraseStraysOfDeleted(img, d, entries)
	b.coordinateDue()
	b.notifyCoordinators(d)
	b.fetchers.changed(d)
	b.peers.changed(d)
	b.applied(img, d)
}

// PartitionChanges returns the number of partition changes that Apply has carried out. The number also grows during a
// call of Apply, so it shows progress while a large delta creates many logs.
func (b *Broker) PartitionChanges() int64 { return b.partitionChanges.Load() }

func (b *Broker) applied(img *image.Image, d *image.Delta) {
	b.ids.applied.Raise()
	if b.cfg.Applied != nil {
		b.cfg.Applied(img, d)
	}
}

func (b *Broker) newTopic(img *image.Image, name string, id model.UUID) *Topic {
	topic := &Topic{Name: name, ID: id, codecs: b.cfg.Codecs}
	topic.parts.Store(new([]*Partition))
	topic.settings.Store(b.settingsOf(topic, img))
	b.totals.open(topic, b.cfg.Metrics.Bound())
	return topic
}

// settingsOf returns the settings that a topic has in an image.
func (b *Broker) settingsOf(topic *Topic, img *image.Image) *Settings {
	s := newSettings(b.effective(img, topic.Name), b.cfg.NodeID)
	overrides := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic.Name})
	s.minInsyncUnstated = defaults.MinInsyncApplies(img, overrides, b.Settings().StatesMinInsync())
	s.gaps = gap.OfTopic(img, topic.ID)
	s.erased, s.compactBelow = erasure.Stored(img, topic.ID)
	s.mirror = mirror.OfTopic(img, topic.ID)
	s.readOnly = readOnlyError(topic.Name, s.mirror)
	return s
}

// effective returns a topic's configuration: its overrides on top of this broker's defaults.
func (b *Broker) effective(img *image.Image, topic string) config.Topic {
	return b.Settings().Topic(img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic}))
}

func (b *Broker) logConfig(t config.Topic) storage.LogConfig {
	return logConfig(t, int64(b.Settings().Int(config.ProducerIDExpirationMs)))
}

// reconfigure applies a topic's settings from an image to the topic and to its local replicas.
func (b *Broker) reconfigure(topic *Topic, img *image.Image) {
	s := b.settingsOf(topic, img)
	topic.settings.Store(s)
	it, ok := img.TopicByID(topic.ID)
	for _, p := range *topic.parts.Load() {
		if p == nil {
			continue
		}
		if log := p.Log(); log != nil {
			log.SetConfigLater(b.logConfig(s.Topic))
		}
		if !ok {
			continue
		}
		switch part, exists := it.Partition(p.Index); {
		case !exists:
		case p.awaitsDir() && s.UncleanElection:
			// Enabling unclean elections accepts the loss of a missing log directory (logdir_missing.go).
			b.openAgain(p, part)
		case p.Log() != nil: // min.insync.replicas may have changed
			b.applyRole(p, part)
		}
	}
}

// change applies the image's state to one partition, creating or removing the local replica if
// needed.
func (b *Broker) change(t *table, img *image.Image, topic *image.Topic, index int32, part *image.Partition) {
	hosted, _ := t.byID.Get(string(topic.ID[:]))
	var p *Partition
	if hosted != nil {
		p = hosted.Partition(index)
	}
	if !slices.Contains(part.Replicas, b.cfg.NodeID) {
		if p != nil {
			hosted.setPartition(index, nil)
			b.stop(p, ErrNotLeader) // reassigned to other brokers
			b.deleteLog(p, destructive.ReplicaRemoved.Because("the partition was reassigned to other brokers"))
		}
		return
	}
	if hosted == nil {
		hosted = b.newTopic(img, topic.Name, topic.ID)
		t.put(hosted)
	}
	if p == nil {
		p = b.open(hosted, index, part)
		hosted.setPartition(index, p)
	}
	b.applyRole(p, part)
	b.assigns.check(p, part)
}

// applyRole makes the replica the leader or a follower, as the image specifies. It may be called repeatedly for the
// same state. The caller holds b.applying, and must call coordinateDue afterwards.
func (b *Broker) applyRole(p *Partition, part *image.Partition) {
	if p.role.Load().Dead != nil {
		return
	}
	r := &replica.Role{
		Leader:           part.Leader,
		Epoch:            part.LeaderEpoch,
		Version:          part.PartitionEpoch,
		Replicas:         part.Replicas,
		ISR:              part.ISR,
		Dirs:             part.Dirs,
		Recovering:       part.RecoveryState == recovering,
		Moving:           len(part.Adding)+len(part.Removing) > 0,
		Joining:          joiningReplicas(part),
		DefaultMinInsync: defaults.MinInsync(len(part.Replicas), len(part.Adding), len(part.Removing)),
		Awaited:          repair.AwaitedReplicas(part),
	}
	inSync := r.Leader != model.NoNode && r.Leader != p.self && contains(r.ISR, p.self)
	r.Unverified = b.loading || p.Role().Unverified && !inSync
	r.AwaitsEligible = r.Unverified && len(part.ELR) > 0
	if r.Leader == b.cfg.NodeID { // stop the fetcher before the log fences its appends
		b.fetchers.unfollow(p)
	}

	// Fence the log, and publish the role. A replica that is not ready gets the role too, but neither leads nor fetches
	// until the role is applied again.
	handover := b.rewinder.NoteOrders(asReplica{p})
	ready := false
	err := error(nil)
	if b.mayFence(p, r, part, handover) {
		ready, err = b.fence(p, r)
	}
	if err != nil {
		b.cfg.Log.Error("cannot set the leader epoch of the log; the replica is offline",
			"partition", p.Name().String(), "leader", part.Leader, "epoch", part.LeaderEpoch, "error", err)
		p.retire(fmt.Errorf("%w: %w", ErrLogDir, err))
	} else {
		if ready && r.Leader == b.cfg.NodeID && !p.leadsIn(r) {
			ready = b.mayLead(p, r, handover)
		}
		p.setRole(r, p.MinInsync(r), ready)
	}

	// Start the background work that the role needs. A leader that was elected uncleanly reports that it has recovered.
	if r.Leading && r.Recovering {
		b.isrs.enqueue(p)
	}
	if r.Leading && b.rewinder.Pending(asReplica{p}) {
		b.rewinder.WatchOrder(asReplica{p})
	}
	if b.repairer.Needed(asReplica{p}) {
		b.repairer.Start(asReplica{p})
	}
	// A fetch claims that the follower has the leader's records below its offset. It must wait while the log has lost
	// records, or may differ after an accepted loss (package repair).
	if ready && !replica.HasHoles(asReplica{p}) && !b.repairer.MustCompareSkips(asReplica{p}) {
		b.fetchers.follow(p)
	} else {
		b.fetchers.unfollow(p)
	}
	b.coord.due = append(b.coord.due, p)
}

// mayFence reports whether the log can enter the role's epoch at its current end offset. It cannot if it must first be
// rewound, repaired or moved to the end of its remote segments. That work applies the role again when it is done.
func (b *Broker) mayFence(p *Partition, r *replica.Role, part *image.Partition, handover *mirror.Handover) bool {
	switch {
	case p.leadsIn(r):
		return true
	case b.rewinder.AwaitsRewind(asReplica{p}, r):
		return false
	case r.Leader != b.cfg.NodeID:
		return true
	}
	// An incomplete replica must not start to lead, or followers would truncate to its log.
	elected := asReplica{p}
	if replica.Ineligible(elected, part) || b.resigner.AwaitsLaterEpoch(elected, r, p.Log().Repair().Skips()) {
		return false
	}
	return !b.resigner.AwaitsComparison(elected, r) && !b.comparer.AwaitsChain(elected, r, handover)
}

// mayLead reports whether a new leader, whose log is fenced, may serve clients. It may not while it has yet to append
// the batches that complete a standby's promotion, or transaction markers that its log has lost.
func (b *Broker) mayLead(p *Partition, r *replica.Role, handover *mirror.Handover) bool {
	// The order matters. The last step aborts any transaction whose outcome the coordinators do not know, so the other
	// sources of outcomes come first.
	if b.promoter.AwaitsPromotion(asReplica{p}, r, handover) || b.txnRecovery.AwaitsTieredMarkers(asReplica{p}, r) {
		return false
	}
	b.trash.endDeletedTxns(p, r.Epoch)
	return !b.txnRecovery.AwaitsOutcomes(asReplica{p}, r)
}

// drop removes a deleted topic from the table and stops its replicas. With keep, the topic can still be undeleted, and
// drop returns the partitions for the trash. Otherwise it deletes their logs.
func (b *Broker) drop(t *table, topic *Topic, keep bool) (kept []*Partition) {
	t.remove(topic)
	parts := slices.DeleteFunc(slices.Clone(*topic.parts.Load()), func(p *Partition) bool { return p == nil })
	for _, p := range parts {
		b.stop(p, ErrTopicDeleted)
		if keep {
			kept = append(kept, p)
		} else {
			b.deleteLog(p, destructive.TopicErased.Because("the topic was deleted, and cannot be undeleted"))
		}
		b.partitionChanges.Add(1)
	}
	b.totals.close(topic)
	return kept
}

// stop stops a local replica. Waiting requests fail with the given error.
func (b *Broker) stop(p *Partition, why error) {
	p.retire(why)
	b.totals.flush(p)
	b.fetchers.unfollow(p)
	b.assigns.forget(p)
	b.coordinate(p)
	b.moves.cancel(p)
	b.repairer.Forget(asReplica{p})
}

// markStrays renames the logs that the image does not assign to this broker. It deletes only the logs of topics that
// are known to be erased, so the data can be recovered if the image turns out to be wrong.
func (b *Broker) markStrays(img *image.Image) {
	for _, f := range b.cfg.LogDirs {
		for _, d := range f.Partitions() {
			if d.Stray || strings.HasPrefix(d.TopicPartition.Topic, model.MetadataTopic) {
				continue
			}
			if b.ours(img, d) || b.reidentify(img, f, d) || b.trash.keepFound(img, f, d) {
				continue
			}
			if trash.Erased(img, d.TopicID) && f.DeleteUnopened(d, erasedWhileAway()) == nil {
				continue
			}
			b.cfg.Log.Warn("found the log of a partition that is not assigned to this broker; keeping it as a stray",
				"log_dir", f.Path(), "partition", d.TopicPartition.String())
			if err := f.MarkStray(d.TopicPartition); err != nil {
				b.cfg.Log.Error("cannot rename a stray log",
					"log_dir", f.Path(), "partition", d.TopicPartition.String(), "error", err)
			}
		}
	}
}

// ours reports whether the image assigns a log on disk to this broker. A log without a topic ID matches by name.
func (b *Broker) ours(img *image.Image, d storage.PartitionDir) bool {
	topic, ok := img.Topic(d.TopicPartition.Topic)
	if !ok || d.TopicID != model.ZeroUUID && topic.ID != d.TopicID {
		return false
	}
	part, ok := topic.Partition(d.TopicPartition.Partition)
	return ok && slices.Contains(part.Replicas, b.cfg.NodeID)
}

// reidentify reports whether a log belongs to the expected topic even though its partition.metadata
// has another topic ID. That is the case if .ottla_durable, which has a checksum, agrees with the
// metadata image.
func (b *Broker) reidentify(img *image.Image, f *storage.LogDir, d storage.PartitionDir) bool {
	topic, ok := img.Topic(d.TopicPartition.Topic)
	if !ok || !f.Expects(d.TopicPartition, topic.ID) ||
		!b.ours(img, storage.PartitionDir{TopicPartition: d.TopicPartition}) {
		return false
	}
	b.cfg.Log.Error("corrupt partition.metadata; rewriting it",
		"log", d.Path, "found", d.TopicID.String(), "topic_id", topic.ID.String())
	return f.Reidentify(d) == nil
}

// forgetMissing makes each log directory drop its record of missing logs, except for hosted
// partitions whose logs are not open yet.
func (b *Broker) forgetMissing() {
	for _, f := range b.cfg.LogDirs {
		f.ForgetMissing(func(tp model.TopicPartition, id model.UUID) bool {
			p := b.partition(tp)
			return p != nil && p.Topic.ID == id && p.Log() == nil
		})
	}
}

// logOptions returns the options for opening the partition's log.
func (b *Broker) logOptions(p *Partition, part *image.Partition) storage.LogOptions {
	return storage.LogOptions{
		Config:     b.logConfig(p.Topic.Settings().Topic),
		Notify:     p,
		EpochLimit: max(part.LeaderEpoch, p.Role().Epoch) + 1,
	}
}

// replaced updates a partition after its log has been reopened.
func (b *Broker) replaced(p *Partition) {
	p.Log().SetConfigLater(b.logConfig(p.Topic.Settings().Topic)) // the topic's config may have changed meanwhile
	p.advance()
	b.reapplyRole(p)
}

// reapplyRole applies the partition's role again after its log has lost records or become complete.
func (b *Broker) reapplyRole(p *Partition) {
	b.applying.Lock()
	defer b.applying.Unlock()
	if part, ok := b.current(p); ok && b.ctx.Err() == nil {
		b.applyRole(p, part)
		b.assigns.check(p, part)
		b.coordinateDue()
	}
}
