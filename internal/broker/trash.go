package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// A topic that was deleted by mistake can be undeleted for some time. During that time the metadata has an entry for it
// (package trash), and each broker sets the topic's logs aside instead of deleting them. These kept logs free their
// names at once, so that a new topic can use the same name.
//
// When the topic is undeleted, opening its partitions revives the kept logs. When the entry is removed, they are
// erased. Broker.Apply drives all three steps, and package storage moves the files.

// keptAtOnce is how many logs of deleted topics are closed concurrently, so that they share disk syncs.
const keptAtOnce = 64

// Trash keeps this node's logs of deleted topics, and brings them back if a topic is undeleted.
type Trash struct {
	replica.Env

	meta    metadataView
	host    trashHost
	logDirs []*storage.LogDir

	index deletedTopics
}

// trashHost lists the other methods of Broker that the Trash calls.
type trashHost interface {
	Settings() *config.Config
	effective(img *image.Image, topic string) config.Topic
	logConfig(topic config.Topic) storage.LogConfig
	withDiskTimeout(dir *storage.LogDir, work, late func()) bool
	openBlocked(name model.TopicPartition)
	askController(ctx context.Context, tag uint32, request, response any) error
}

// keepLogs moves the logs of deleted topics into the trash. The partitions must have been stopped, and the caller must
// hold Broker.applying.
func (t *Trash) keepLogs(parts []*Partition) {
	byDir := make(map[*storage.LogDir][]*Partition)
	for _, p := range parts {
		if log := p.Log(); log != nil {
			byDir[log.LogDir()] = append(byDir[log.LogDir()], p)
		}
	}
	for _, f := range t.logDirs {
		for group := range slices.Chunk(byDir[f], keptAtOnce) {
			t.host.withDiskTimeout(f, func() {
				var wg sync.WaitGroup
				for _, p := range group {
					wg.Go(func() { t.keepLog(p.Log(), p.High(), false) })
				}
				wg.Wait()
			}, func() {
				// The disk was slow, and later metadata has been applied meanwhile. A new partition may be waiting for
				// the log's name, and the topic's entry may have been removed.
				var ids []model.UUID
				for _, p := range group {
					t.host.openBlocked(p.Name())
					ids = append(ids, p.Topic.ID)
				}
				t.eraseUnneeded(t.meta.Image(), slices.Compact(ids))
			})
		}
	}
}

// keepLog moves one log into the trash. high is its high watermark, and suspect means that it may have lost records.
func (t *Trash) keepLog(log *storage.Log, high model.Offset, suspect bool) {
	err := log.LogDir().Trash().Keep(log, high, suspect)
	if err == nil {
		return
	}
	// A move to another log directory has just replaced the log.
	if next := log.Successor(); next != nil {
		t.keepLog(next, high, suspect)
		return
	}
	// Delete the log instead, because a new topic may need its name at once.
	name := log.TopicPartition().String()
	t.Logger.Warn("cannot keep the log of a deleted topic; undeleting it needs another replica",
		"partition", name, "error", err)
	cause := destructive.ErasedEarly.Because("the log cannot be kept")
	if err := log.LogDir().Delete(log, cause); err != nil && !errors.Is(err, storage.ErrClosed) {
		t.Logger.Error("cannot delete the log", "partition", name, "error", err)
	}
}

// keepFound moves a log into the trash at startup if its topic was deleted while the broker was down, and reports
// whether it has dealt with the log. That includes a topic that has since been undeleted under another name, whose log
// is then revived under that name.
func (t *Trash) keepFound(img *image.Image, f *storage.LogDir, d storage.PartitionDir) bool {
	entry, _ := trash.Find(img, d.TopicID)
	topic, exists := img.TopicByID(d.TopicID)
	if trash.Gone(img, d.TopicID) || exists && topic.Name == d.TopicPartition.Topic {
		return false
	}
	settings := t.host.Settings().Topic(entry.Configs())
	if exists {
		settings = t.host.effective(img, topic.Name)
	}
	// Opening the log recovers it after a crash, and finds out whether it has lost records.
	log, err := f.Open(d.TopicPartition, d.TopicID, storage.LogOptions{Config: t.host.logConfig(settings)})
	if err != nil {
		t.Logger.Warn("cannot open the log of a deleted topic", "log", d.Path, "error", err)
		return false
	}
	high, _ := f.TakeHighWatermark(d.TopicPartition)
	complete, _ := f.Complete()
	t.keepLog(log, high, !complete)
	return true
}

// dirKeeping returns the log directory that has a kept log of the partition, or nil.
func (t *Trash) dirKeeping(p *Partition) *storage.LogDir {
	for _, f := range t.logDirs {
		if f.Trash().Keeps(p.Topic.ID, p.Index) {
			return f
		}
	}
	return nil
}

// revive takes the partition's log out of the trash of the directory f, if it is there. The other logs of the same
// topic in f are revived with it.
func (t *Trash) revive(p *Partition, f *storage.LogDir) error {
	id := p.Topic.ID
	if !f.Trash().Keeps(id, p.Index) || holdsLog(f, p.Name(), id) {
		return nil
	}
	topic, ok := t.meta.incomingImage().TopicByID(id)
	if !ok {
		return ErrTopicDeleted
	}
	err := f.Trash().Revive(id, p.Topic.Name, func(index int32) bool {
		// Leave out a partition that is no longer assigned to this broker, or that already has another log.
		tp := model.TopicPartition{Topic: p.Topic.Name, Partition: index}
		replaced := slices.ContainsFunc(t.logDirs, func(dir *storage.LogDir) bool { return holdsLog(dir, tp, id) })
		return t.replicates(topic, index) && !replaced
	})
	if err == nil && f.Trash().Keeps(id, p.Index) {
		err = fmt.Errorf("undeleting log %s: the log of another topic with this name is still being removed", p.Name())
	}
	return err
}

// holdsLog reports whether a log directory has a current log of a topic's partition.
func holdsLog(f *storage.LogDir, tp model.TopicPartition, topic model.UUID) bool {
	d, ok := f.Partition(tp)
	return ok && d.TopicID == topic
}

// replicates reports whether the metadata assigns a partition to this broker.
func (t *Trash) replicates(topic *image.Topic, index int32) bool {
	part, ok := topic.Partition(index)
	return ok && contains(part.Replicas, t.Self)
}

// lostKeptLog reports whether the controller regards the replica of an undeleted partition as complete, although this
// broker no longer has its log. The log may have been erased between the broker's report (KeptCopies) and the
// undeletion. An empty log must not take its place unnoticed.
func (t *Trash) lostKeptLog(p *Partition, part *image.Partition, f *storage.LogDir) bool {
	return int(p.Index) < len(t.index.restoredPartitions(p.Topic.ID)) && !f.Has(p.Name()) &&
		(contains(part.ISR, p.self) || contains(part.ELR, p.self))
}

// reviewKept erases the kept and stray logs that are no longer needed at startup. It must run after all partitions have
// been opened, which revives the logs of undeleted topics.
func (t *Trash) reviewKept(img *image.Image) {
	var ids []model.UUID
	for _, f := range t.logDirs {
		for _, id := range f.Trash().KeptTopics() {
			// A log directory protects the kept logs that it finds at startup from being erased for space, in case they
			// are about to be revived. End that protection.
			f.Trash().Hold(id, false)
			ids = append(ids, id)
		}
	}
	t.eraseUnneeded(img, ids)
	t.eraseStrays(func(id model.UUID) bool { return trash.Erased(img, id) })
}

// eraseUnneeded erases the kept logs of the given topics in the background, except for the topics that can still be
// undeleted.
func (t *Trash) eraseUnneeded(img *image.Image, ids []model.UUID) {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id model.UUID) bool { return trash.Kept(img, id) })
	if len(ids) == 0 || t.Ctx.Err() != nil {
		return
	}
	for _, f := range t.logDirs {
		unneeded := make(map[model.UUID]func(int32) bool)
		for _, id := range ids {
			unneeded[id] = t.unneeded(img, f, id)
		}
		t.Tasks.Go(func() {
			for _, id := range ids {
				if t.Ctx.Err() == nil && f.Failed() == nil { // otherwise the next start erases them
					f.Trash().Erase(id, unneeded[id])
				}
			}
		})
	}
}

// unneeded returns a filter for the partitions whose kept logs f should erase, for a topic that is finally deleted or
// has been undeleted. The set is computed now, because the topic may have been deleted again by the time the logs are
// erased.
func (t *Trash) unneeded(img *image.Image, f *storage.LogDir, id model.UUID) func(int32) bool {
	topic, exists := img.TopicByID(id)
	if !exists {
		return func(int32) bool { return true }
	}
	selected := make(map[int32]bool)
	for index := range topic.Partitions() {
		p := t.meta.partition(model.TopicPartition{Topic: topic.Name, Partition: index})
		// A replica that has not opened its log yet still needs the kept log.
		waiting := t.replicates(topic, index) && (p == nil || p.Log() == nil)
		selected[index] = !waiting && f.Trash().Keeps(id, index)
	}
	return func(index int32) bool { return selected[index] }
}

// erasedWhileAway is the cause for which a broker deletes a log at its start.
func erasedWhileAway() destructive.Cause {
	return destructive.TopicErased.Because("the topic was deleted while the broker was down")
}

// eraseStraysOfDeleted erases the stray logs of the topics that a delta deletes for good. entries lists the topics
// whose entries it changes.
func (t *Trash) eraseStraysOfDeleted(img *image.Image, d *image.Delta, entries []model.UUID) {
	gone := slices.Clone(entries)
	for id, change := range d.Topics {
		if change.Deleted {
			gone = append(gone, id)
		}
	}
	gone = slices.DeleteFunc(gone, func(id model.UUID) bool { return !trash.Gone(img, id) })
	if len(gone) > 0 {
		t.eraseStrays(func(id model.UUID) bool { return slices.Contains(gone, id) })
	}
}

// eraseStrays erases the stray logs of the selected topics in the background. A stray may be the only copy of some
// records, so these topics must be known to have been deleted.
func (t *Trash) eraseStrays(deleted func(model.UUID) bool) {
	if t.Ctx.Err() != nil {
		return
	}
	cause := destructive.TopicErased.Because("the topic of a stray log was deleted")
	for _, f := range t.logDirs {
		t.Tasks.Go(func() {
			if err := f.DeleteStrays(deleted, cause); err != nil {
				t.Logger.Warn("cannot delete the stray log of a deleted topic", "log_dir", f.Path(), "error", err)
			}
		})
	}
}

// KeptCopies reports the logs that this broker keeps of a deleted topic. It skips the log directories
// that have failed or do not respond.
func (t *Trash) KeptCopies(topic model.UUID) (copies []trash.Copy) {
	for _, f := range t.logDirs {
		if f.Failed() != nil || f.Stalled() > 0 {
			continue
		}
		for _, log := range f.Trash().Kept(topic) {
			copies = append(copies, trash.Copy{
				Partition: log.Partition,
				Dir:       f.ID(),
				End:       log.End,
				Bytes:     log.Bytes,
				Suspect:   log.Suspect,
			})
		}
	}
	return copies
}

// Hold announces that a topic is about to be undeleted, or that the attempt has ended. In between,
// for at most storage.KeptHold, its logs are not erased for space and Undeleting is true.
func (t *Trash) Hold(topic model.UUID, held bool) {
	t.index.hold(topic, held)
	for _, f := range t.logDirs {
		f.Trash().Hold(topic, held)
	}
}

// Change sends a change of a deleted topic's entry to the controller.
func (t *Trash) Change(ctx context.Context, change trash.Change) (result trash.ChangeResult, err error) {
	err = t.host.askController(ctx, ottlatag.TrashChange, change, &result)
	return result, err
}
