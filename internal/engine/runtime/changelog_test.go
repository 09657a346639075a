package runtime

import (
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
)

const lostUpdate = `topic "app-seen-changelog", partition 0: log truncation`

func TestATruncatedChangelogIsReportedWithoutLocalState(t *testing.T) {
	t.Parallel()
	b, changelog := newUncleanBed(t, "app-seen-changelog", "compact", "in", "out")
	top := copier(topology.StoreSpec{Name: "seen"})
	in := b.start(top, Config{})
	b.write("a")
	b.awaitCommitted(1)
	changelog.StopFollower()
	b.write("lost")
	b.awaitCommitted(2)
	in.stop()
	changelog.ElectFollower()

	in = b.start(top, Config{})
	checkTruncationReported(t, in, lostUpdate)
	in.stop()
	if s := b.start(top, Config{}).await(runs(1, 0)); s.Truncations != 0 {
		t.Errorf("the next start reports it again: %+v", s)
	}
}

func TestARunningTaskReportsItsTruncatedChangelog(t *testing.T) {
	t.Parallel()
	b, changelog := newUncleanBed(t, "app-seen-changelog", "compact", "in", "out")
	in := b.start(copier(topology.StoreSpec{Name: "seen"}), Config{AtLeastOnce: true})
	changelog.StopFollower() // it never learns of the producer, and so accepts any sequence number
	b.write("lost")
	b.awaitCommitted(1)
	changelog.ElectFollower()
	b.write("b")
	checkTruncationReported(t, in, lostUpdate)
}

func TestAStaleLeaderEpochOfAChangelogIsNoLoss(t *testing.T) {
	t.Parallel()
	b, changelog := newUncleanBed(t, "app-seen-changelog", "compact", "in", "out")
	top := copier(topology.StoreSpec{Name: "seen"})
	process := func(value string, end int64) kadm.OffsetResponse {
		in := b.start(top, Config{AtLeastOnce: true})
		defer in.stop()
		b.write(value)
		return b.awaitCommitted(end)
	}
	process("a", 1)
	changelog.StopFollower()
	changelog.ElectFollower()
	committed := process("b", 2)

	// The epoch is the last varint.
	metadata, err := base64.RawStdEncoding.DecodeString(strings.TrimPrefix(committed.Metadata, "ottla:"))
	must(t, err)
	if metadata[len(metadata)-1] == 0 {
		t.Fatal("the changelog is still in its first epoch")
	}
	metadata[len(metadata)-1] = 0
	committed.Metadata = "ottla:" + base64.RawStdEncoding.EncodeToString(metadata)
	stale := kadm.Offsets{}
	stale.Add(committed.Offset)
	must(t, b.adm.CommitAllOffsets(t.Context(), "app", stale))
	if s := b.start(top, Config{}).await(runs(1, 0)); s.Truncations != 0 {
		t.Errorf("status %+v", s)
	}
}

func TestAChangelogExpiresByTheTimeOfItsStore(t *testing.T) {
	t.Parallel()
	const (
		changelog = "app-seen-changelog"
		retention = 60_000
	)
	b := newBed(t, 1)
	ofEarlierRelease := map[string]*string{
		"cleanup.policy": new("compact,delete"),
		"retention.ms":   new(strconv.Itoa(retention + dayMillis)),
	}
	_, err := b.adm.CreateTopic(t.Context(), 1, 1, ofEarlierRelease, changelog)
	must(t, err)
	b.start(copier(topology.StoreSpec{Name: "seen", Retention: retention}), Config{AtLeastOnce: true})
	for i, day := range []int64{0, 1, 2} {
		b.produce(&kgo.Record{Topic: "in", Value: []byte(word(i)), Timestamp: time.UnixMilli(1 + day*dayMillis)})
		b.awaitCommitted(int64(i + 1))
	}
	wait.For(t, "the deletion of the first record alone", func() error {
		starts, err := b.adm.ListStartOffsets(t.Context(), changelog)
		if start := starts[changelog][0].Offset; start != 1 {
			return errors.Join(err, fmt.Errorf("the changelog starts at offset %d", start))
		}
		return nil
	})
	described, err := b.adm.DescribeTopicConfigs(t.Context(), changelog)
	must(t, err)
	for _, c := range described[0].Configs {
		if c.Key == "retention.ms" && c.MaybeValue() != "-1" {
			t.Errorf("retention.ms is %s", c.MaybeValue())
		}
	}
}

func TestCopartitionedInputsWithDifferentPartitionersFail(t *testing.T) {
	t.Parallel()
	const (
		partitions = 2
		keys       = 200
	)
	b := newBed(t, partitions)
	b.create(partitions, "murmur", "crc", "crc2")
	var records []*kgo.Record
	for i := range keys {
		key := []byte("key" + strconv.Itoa(i))
		byCRC := int32(crc32.ChecksumIEEE(key) % partitions)
		records = append(records,
			&kgo.Record{Topic: "murmur", Key: key, Partition: topology.PartitionOf(key, partitions)},
			&kgo.Record{Topic: "crc", Key: key, Partition: byCRC},
			&kgo.Record{Topic: "crc2", Key: key, Partition: byCRC})
	}
	b.produce(records...)
	start := func(left, right string) *instance {
		top := copier()
		top.Subtopologies[0].Inputs = []topology.Input{{Topic: left}, {Topic: right}}
		top.Subtopologies[0].Copartitioned = [][]int{{0, 1}}
		return b.start(top, Config{ID: left})
	}
	start("crc2", "crc").await(func(s Status) bool { return s.Processed == 2*keys })
	start("murmur", "crc").fails("CRC-32, as in librdkafka")
}
