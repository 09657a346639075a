package broker

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// An unresponsive disk does not block the application of metadata. When the disk responds again,
// the delayed operations take effect.
func TestAnUnresponsiveDiskDoesNotBlockMetadata(t *testing.T) {
	w := newFixture(t, nil)
	first := model.UUID{9}
	second := model.UUID{8}
	gone := model.UUID{7}
	w.apply(topicRecord("first", first), partitionRecord(first, 0, 1))
	w.apply(topicRecord("gone", gone), partitionRecord(gone, 0, 1))
	// buffered, because the disk write may start before the test receives from the channel
	stuck := make(chan struct{}, 1)
	release := make(chan struct{})
	w.mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpWrite && strings.Contains(op.Path, "/first-0/") ||
			op.Kind == vfs.OpRename && strings.Contains(op.Path, "/gone-0") ||
			op.Kind == vfs.OpMkdir && strings.Contains(op.Path, "/new-0") {
			select {
			case stuck <- struct{}{}:
			default:
			}
			<-release
		}
	})
	p := w.b.Topic("first").Partition(0)
	done := make(chan error, 1)
	wr := NewWrite(func(w *Write) { done <- w.Err })
	wr.Acks = AcksAll
	go p.Write(wr, plainBatch(), time.Now().UnixMilli())
	<-stuck

	// Each of these would block: a new epoch for a log that is being written, a deletion, and a new
	// log.
	w.apply(partitionRecord(first, 5, 1))
	w.apply(&record.RemoveTopicRecord{TopicID: gone})
	again := model.UUID{6}
	w.apply(
		topicRecord("new", second),
		partitionRecord(second, 0, 1),
		topicRecord("gone", again),
		partitionRecord(again, 0, 1),
	)
	if w.b.Topic("gone") == nil || w.b.Topic("gone").ID != again {
		t.Error("the metadata is not followed")
	}
	for _, name := range []string{"first", "new"} {
		if _, err := w.b.Topic(name).Partition(0).Lead(model.NoEpoch); err == nil {
			t.Errorf("%s leads without its disk", name)
		}
	}
	close(release)
	<-done // the write must finish, with any result
	for _, name := range []string{"first", "new", "gone"} {
		wait.For(t, "the leadership of "+name, func() error {
			role, err := w.b.Topic(name).Partition(0).Lead(model.NoEpoch)
			if err == nil && name == "first" && role.Epoch != 5 {
				return fmt.Errorf("role %+v", role)
			}
			return err
		})
	}
}

// A log whose opening is delayed gets the topic's current config, not the config from when the
// opening started.
func TestALogThatOpensLateHasTheCurrentConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, nil)
		answer := make(chan struct{})
		w.mem.OnOp(func(op vfs.Op) {
			if op.Kind == vfs.OpMkdir {
				<-answer
			}
		})
		id := model.UUID{9}
		w.apply(topicRecord("t", id), partitionRecord(id, 0, 1))
		set := record.NewConfigRecord()
		set.ResourceType = image.TopicConfig
		set.ResourceName = "t"
		set.Name = "internal.segment.bytes"
		set.Value = new("100")
		w.apply(set)
		close(answer)
		synctest.Wait()
		for range 3 {
			w.write(w.b.Topic("t").Partition(0))
		}
		logs := 0
		files, err := w.mem.ReadDir("/data/t-0")
		for _, f := range files {
			if strings.HasSuffix(f.Name(), ".log") {
				logs++
			}
		}
		if err != nil || logs != 3 {
			t.Errorf("%d segments, want one for each record; %v", logs, err)
		}
	})
}
