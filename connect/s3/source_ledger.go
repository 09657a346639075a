package s3

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// This file remembers which objects have been read. A name cannot serve as the position, because a new object may sort
// before older ones. So each object has an offset of its own at first. To bound those offsets, the objects are divided
// into lanes, and one time for each lane later replaces them: all objects that were modified before it have been read.
// docs/formats/connect.md defines the offsets.

const (
	// keptOffsets is how many finished objects of a task may have offsets before the ledger replaces any.
	keptOffsets = 10_000
	// An object can appear later than its modification time, which is when its upload began. These are the limits for
	// a single request and for a multipart upload. S3 rejects a worker whose clock is off by more than 15 minutes.
	singleLateness    = time.Hour
	multipartLateness = 7 * 24 * time.Hour
)

// lateness returns how long after its modification time an object can appear.
func lateness(o listed) time.Duration {
	if isMultipart(o) {
		return multipartLateness
	}
	return singleLateness
}

func isMultipart(o listed) bool { return strings.Contains(o.etag, "-") }

// A laneID is a partition of the original topic, or with mode=GENERIC a shard of the names, without a topic.
type laneID struct {
	topic  string
	number int32
}

func (id laneID) String() string {
	if id.topic == "" {
		return fmt.Sprint("shard ", id.number)
	}
	return connect.TopicPartition{Topic: id.topic, Partition: id.number}.String()
}

// task returns the index of the task that reads the lane.
func (id laneID) task(count int) int {
	return int((uint64(crc32.ChecksumIEEE([]byte(id.topic))) + uint64(id.number)) % uint64(count))
}

// objectOffset is the progress in one unit.
type objectOffset struct {
	ETag    string `json:"etag"`
	Records int64  `json:"records"`
	Next    int64  `json:"next,omitempty"` // the original offset after the last record, if an index has it
	Done    bool   `json:"done,omitempty"`
}

// times has a modification time in milliseconds for each kind of upload.
type times struct {
	Single    int64 `json:"before_ms"`
	Multipart int64 `json:"multipart_before_ms"`
}

func (t *times) of(multipart bool) *int64 {
	if multipart {
		return &t.Multipart
	}
	return &t.Single
}

// laneOffset is the progress in a lane.
type laneOffset struct {
	times         // the units that were modified before these have been read
	Objects int64 `json:"objects,omitempty"` // how many such units the bucket has
	Missed  int64 `json:"missed,omitempty"`  // how many more than that have appeared
	Next    int64 `json:"next,omitempty"`    // the original offset after the latest record
}

type lane struct {
	id        laneID
	partition connect.SourcePartition
	laneOffset

	// The current scan counts the units before the lane's times, and finds the oldest unread ones.
	before int64
	oldest times
}

// A finished unit has been read, and still has an offset of its own.
type finished struct {
	lane     *lane
	etag     string
	modified int64
	scan     int // the latest one that has listed it
}

type ledger struct {
	task           connect.SourceTask
	bucket, prefix string
	keep           int
	scans          int
	lanes          map[laneID]*lane
	finished       map[string]*finished // by the name of the first object
}

func newLedger(task connect.SourceTask, bucket, prefix string) *ledger {
	return &ledger{
		task: task, bucket: bucket, prefix: prefix, keep: keptOffsets,
		lanes: map[laneID]*lane{}, finished: map[string]*finished{},
	}
}

func (l *ledger) partitionOf(name string) connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"bucket": l.bucket, "object": name})
}

func (ln *lane) startScan() {
	const never = 1 << 62
	ln.before = 0
	ln.oldest = times{never, never}
}

func (l *ledger) startScan() {
	l.scans++
	for _, ln := range l.lanes {
		ln.startScan()
	}
}

func (l *ledger) lane(ctx context.Context, id laneID) (*lane, error) {
	if ln := l.lanes[id]; ln != nil {
		return ln, nil
	}
	ln := &lane{id: id, partition: connect.NewSourcePartition(map[string]any{
		"bucket": l.bucket, "prefix": l.prefix, "topic": id.topic, "lane": id.number,
	})}
	ln.startScan()
	l.lanes[id] = ln
	_, err := l.task.Offset(ctx, ln.partition, &ln.laneOffset)
	return ln, err
}

// offset returns the committed progress in a unit. An object with another ETag has been replaced, and starts again.
func (l *ledger) offset(ctx context.Context, u *unit) (at objectOffset, _ error) {
	o := u.first()
	_, err := l.task.Offset(ctx, l.partitionOf(o.name), &at)
	if at.ETag != o.etag {
		at = objectOffset{ETag: o.etag}
	}
	u.lane.Next = max(u.lane.Next, at.Next)
	return at, err
}

// hasRead reports whether a unit of the current scan has been read.
func (l *ledger) hasRead(ctx context.Context, u *unit) (bool, error) {
	o := u.first()
	modified := o.modified.UnixMilli()
	if before := *u.lane.of(isMultipart(o)); before > 0 && modified < before {
		u.lane.before++
		return true, nil
	}
	if f := l.finished[o.name]; f == nil || f.etag != o.etag {
		delete(l.finished, o.name)
		if at, err := l.offset(ctx, u); err != nil || !at.Done {
			oldest := u.lane.oldest.of(isMultipart(o))
			*oldest = min(*oldest, modified)
			return false, err
		}
	}
	l.remember(u)
	return true, nil
}

func (l *ledger) remember(u *unit) {
	o := u.first()
	l.finished[o.name] = &finished{lane: u.lane, etag: o.etag, modified: o.modified.UnixMilli(), scan: l.scans}
}

// finish records that all records of a unit have been emitted.
func (l *ledger) finish(u *unit, at objectOffset) {
	at.Done = true
	if at.Next > 0 {
		l.store(u.lane)
	}
	l.task.Advance(connect.Position{Partition: l.partitionOf(u.first().name), Offset: at})
	l.remember(u)
}

func (l *ledger) store(ln *lane) {
	l.task.Advance(connect.Position{Partition: ln.partition, Offset: ln.laneOffset})
}

// compact replaces the offsets of old objects with the times of their lanes, after a scan that began at listedAt.
func (l *ledger) compact(ctx context.Context, listedAt time.Time) error {
	crowded := len(l.finished) > l.keep
	stored := map[*lane]laneOffset{}
	for _, ln := range l.lanes {
		stored[ln] = ln.laneOffset
		ln.Missed += max(0, ln.before-ln.Objects)
		ln.Objects = ln.before
		if crowded {
			ln.Single = max(ln.Single, min(ln.oldest.Single, listedAt.Add(-singleLateness).UnixMilli()))
			ln.Multipart = max(ln.Multipart, min(ln.oldest.Multipart, listedAt.Add(-multipartLateness).UnixMilli()))
		}
	}
	var obsolete []string
	for name, f := range l.finished {
		switch before := *f.lane.of(isMultipart(listed{etag: f.etag})); {
		case !crowded:
		case f.scan != l.scans: // it has been deleted
			obsolete = append(obsolete, name)
		case before > 0 && f.modified < before:
			f.lane.Objects++
			obsolete = append(obsolete, name)
		}
	}
	for ln, old := range stored {
		if ln.laneOffset != old {
			l.store(ln)
		}
	}
	if obsolete == nil {
		return nil
	}
	// Without a transaction, a crash could store the deletions but not the times, and repeat whole objects.
	if err := l.task.Commit(ctx); err != nil {
		return err
	}
	for _, name := range obsolete {
		l.task.Advance(connect.Position{Partition: l.partitionOf(name)})
		delete(l.finished, name)
	}
	return nil
}

func (l *ledger) warnings() (warnings []string) {
	for _, ln := range l.lanes {
		if ln.Missed > 0 {
			warnings = append(warnings, fmt.Sprintf(
				"%d objects of %v have appeared with a modification time before %s, "+
					"and were not read; upload them again, and remove the member missed from the lane's offset",
				ln.Missed, ln.id, time.UnixMilli(ln.Single).UTC().Format(time.RFC3339)))
		}
	}
	return warnings
}

func checkSourceOffset(_ connect.Config, partition, offset []byte) error {
	var p struct {
		Bucket, Object string
		Lane           *int32
	}
	switch err := json.Unmarshal(partition, &p); {
	case err != nil, p.Bucket == "", p.Object == "" && p.Lane == nil:
		return errors.New(`invalid partition: it must have "bucket", and "object" or "lane"`)
	case p.Object == "":
		return json.Unmarshal(offset, new(laneOffset))
	}
	var at objectOffset
	if err := json.Unmarshal(offset, &at); err != nil || at.ETag == "" || at.Records < 0 {
		return errors.New(`invalid offset: it must have the object's "etag", and "records" must not be negative`)
	}
	return nil
}
