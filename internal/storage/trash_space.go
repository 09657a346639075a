package storage

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// Kept logs (trash.go) never cost a producer its space. They are erased, the topic that was deleted first
// going first, when the free space comes near the reserve, and at the latest when an append would be
// rejected.

const (
	// keptHeadroom is the free space above the reserve below which kept logs are erased. It is capped
	// at 1/keptHeadroomShare of the disk.
	keptHeadroom      = 1 << 30
	keptHeadroomShare = 20

	// KeptHold is the longest time for which Hold protects a topic.
	KeptHold = 30 * time.Second
)

// Hold protects a topic's kept logs from being erased for space while the topic is being undeleted, or
// ends the protection.
func (f *LogDir) Hold(topic model.UUID, held bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.kept[topic]
	if t == nil {
		return
	}
	t.heldUntil = time.Time{}
	if held {
		t.heldUntil = time.Now().Add(KeptHold)
	}
}

// watchSpace checks the free space periodically for as long as there are kept logs.
func (f *LogDir) watchSpace() {
	f.mu.Lock()
	start := !f.watching && len(f.kept) > 0
	if start {
		f.watching = true
	}
	f.mu.Unlock()
	if start {
		f.disk.scheduler.afterAsync(spaceRecheck, f.checkSpace)
	}
}

func (f *LogDir) checkSpace() {
	for f.shortOfSpace() {
		if !f.reclaim() {
			break
		}
	}
	f.mu.Lock()
	f.watching = false
	f.mu.Unlock()
	f.watchSpace()
}

// shortOfSpace reports whether kept logs must give way.
func (f *LogDir) shortOfSpace() bool {
	if f.Full() && !f.disk.hasSpace() { // also an exhausted quota, or a lack of inodes
		return true
	}
	total, usable, err := f.Space()
	if err != nil || total == 0 {
		return false
	}
	return usable-f.disk.reserveOf(total) < min(keptHeadroom, total/keptHeadroomShare)
}

// reclaim erases the kept logs of the topic that was deleted first. It reports whether the caller should
// check the free space again.
func (f *LogDir) reclaim() bool {
	if _, ok := f.oldestKept(); !ok {
		return false
	}
	if !f.moving.TryLock() { // someone else may be freeing enough
		f.moving.Lock()
		defer f.moving.Unlock()
		return true
	}
	defer f.moving.Unlock()
	topic, ok := f.oldestKept()
	if !ok {
		return true
	}
	var bytes int64
	for _, k := range f.keptLogs(topic) {
		f.eraseLocked(k)
		bytes += k.note.size
	}
	f.disk.log.Warn("erased the logs of a deleted topic early to free disk space; undeleting it needs another replica",
		"log_dir", f.path, "topic_id", topic.String(), "bytes", bytes)
	return true
}

// oldestKept returns the topic that was deleted first among those that are not held.
func (f *LogDir) oldestKept() (oldest model.UUID, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for id, t := range f.kept {
		if now.Before(t.heldUntil) {
			continue
		}
		if !ok || t.since.Before(f.kept[oldest].since) {
			oldest = id
			ok = true
		}
	}
	return oldest, ok
}
