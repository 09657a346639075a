package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// While the metadata has an entry for a deleted topic (package trash), the broker keeps the topic's logs.
// When the topic comes back, opening a partition revives its log. When the entry is removed, the logs
// are erased.

// keptAtOnce is how many logs of deleted topics are closed concurrently, so that they share disk syncs.
const keptAtOnce = 64

// Trash keeps this node's logs of deleted topics, and brings them back if a topic is undeleted.
type Trash struct {
	env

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

// keepLogs sets the logs of deleted topics' stopped partitions aside. The caller must hold b.applying.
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

// keepLog keeps a log, or the one that has replaced it in a move to another log directory. If that fails,
// it deletes the log, whose name may be needed at once.
func (t *Trash) keepLog(log *storage.Log, high model.Offset, suspect bool) {
	err := log.LogDir().Trash().Keep(log, high, suspect)
	if err == nil {
		return
	}
	if next := log.Successor(); next != nil {
		t.keepLog(next, high, suspect)
		return
	}
	name := log.TopicPartition().String()
	t.logger.Warn("cannot keep the log of a deleted topic; undeleting it needs another replica",
		"partition", name, "error", err)
	if err := log.LogDir().Delete(log); err != nil && !errors.Is(err, storage.ErrClosed) {
		t.logger.Error("cannot delete the log", "partition", name, "error", err)
	}
}

// keepFound keeps a log at startup if its topic was deleted while the broker was down, and reports whether
// the log is out of the way. That includes a topic that has since come back under another name.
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
		t.logger.Warn("cannot open the log of a deleted topic", "log", d.Path, "error", err)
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

// revive brings back the logs that f keeps of the partition's topic, if the partition's is among them.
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
	return ok && contains(part.Replicas, t.self)
}

// lostKeptLog reports whether an undeleted partition counts on a log that this broker no longer has,
// because it was erased between the broker's report and the undeletion. An empty log must not take its
// place unnoticed.
func (t *Trash) lostKeptLog(p *Partition, part *image.Partition, f *storage.LogDir) bool {
	return int(p.Index) < len(t.index.restoredPartitions(p.Topic.ID)) && !f.Has(p.Name()) &&
		(contains(part.ISR, p.self) || contains(part.ELR, p.self))
}

// reviewKept deals with the kept logs that remain at startup, after all partitions have been opened.
func (t *Trash) reviewKept(img *image.Image) {
	var ids []model.UUID
	for _, f := range t.logDirs {
		for _, id := range f.Trash().KeptTopics() {
			f.Trash().Hold(id, false) // a log directory holds what it finds, in case it is about to be revived
			ids = append(ids, id)
		}
	}
	t.eraseUnneeded(img, ids)
}

// eraseUnneeded erases, in the background, the kept logs of these topics that cannot come back any more.
func (t *Trash) eraseUnneeded(img *image.Image, ids []model.UUID) {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id model.UUID) bool { return trash.Kept(img, id) })
	if len(ids) == 0 || t.ctx.Err() != nil {
		return
	}
	for _, f := range t.logDirs {
		unneeded := make(map[model.UUID]func(int32) bool)
		for _, id := range ids {
			unneeded[id] = t.unneeded(img, f, id)
		}
		t.tasks.Go(func() {
			for _, id := range ids {
				if t.ctx.Err() == nil && f.Failed() == nil { // otherwise the next start erases them
					f.Trash().Erase(id, unneeded[id])
				}
			}
		})
	}
}

// unneeded selects the logs that f should stop keeping, of a topic that is gone or has come back. It decides
// now, because the topic may have been deleted again when the logs are erased.
func (t *Trash) unneeded(img *image.Image, f *storage.LogDir, id model.UUID) func(int32) bool {
	topic, exists := img.TopicByID(id)
	if !exists {
		return func(int32) bool { return true }
	}
	selected := make(map[int32]bool)
	for index := range topic.Partitions() {
		p := t.meta.partition(model.TopicPartition{Topic: topic.Name, Partition: index})
		waiting := t.replicates(topic, index) && (p == nil || p.Log() == nil)
		selected[index] = !waiting && f.Trash().Keeps(id, index)
	}
	return func(index int32) bool { return selected[index] }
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
	err = t.host.askController(ctx, trash.ChangeTag, change, &result)
	return result, err
}
