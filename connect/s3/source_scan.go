package s3

import (
	"cmp"
	"context"
	"hash/crc32"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// This file turns a listing into the queues of a task's unread objects.

const (
	// A scan keeps about scanCapacity unread units, and at least minQueue for each queue. The next scan finds the rest.
	scanCapacity = 50_000
	minQueue     = 1000
	// shards is the number of lanes with mode=GENERIC. It is part of the offsets, and so must not change.
	shards = 64
)

// A unit is the objects that hold one sequence of records: a file of the sink, or with mode=GENERIC one object.
type unit struct {
	values, keys, headers listed // without a name if the listing has no such object
	rival                 string // a second object of values for the same file

	file  string // the objects' names without their extensions
	topic string // the original one, or with mode=GENERIC the target
	start int64  // the offset of the first record
	lane  *lane

	partition    int32 // the original one, if the name has it
	hasPartition bool
}

// first returns the object that the sink writes first. A file of tombstones has no values.
func (u *unit) first() listed { return cmp.Or(u.values, u.keys, u.headers) }

func compareUnits(a, b *unit) int {
	return cmp.Or(cmp.Compare(a.start, b.start), a.first().modified.Compare(b.first().modified),
		cmp.Compare(a.first().name, b.first().name))
}

// A queue has unread units whose records are emitted in order: those of one original partition, or with mode=GENERIC
// all of the task's.
type queue struct {
	id     laneID
	units  []*unit
	beyond *unit // the first one for which there was no room
}

// trim sorts the units, and keeps the first n.
func (q *queue) trim(n int) {
	slices.SortFunc(q.units, compareUnits)
	if len(q.units) > n {
		q.beyond = q.units[n]
		clear(q.units[n:])
		q.units = q.units[:n]
	}
}

// A scan is one listing.
type scan struct {
	*source
	queues map[laneID]*queue

	// The objects of a file are neighbors in a listing. open is the file of the latest object.
	open   *unit
	openID laneID
}

func (s *source) scan(ctx context.Context) ([]*queue, error) {
	sc := &scan{source: s, queues: map[laneID]*queue{}}
	s.unread = 0
	s.unmatched = 0
	s.ledger.startScan()
	err := s.bucket.list(ctx, s.prefix, func(o listed) error {
		switch {
		case strings.HasSuffix(o.name, "/"): // web consoles create such an object for a folder
			return nil
		case s.restores:
			return sc.addArchived(ctx, o)
		}
		return sc.addGeneric(ctx, o)
	})
	if err != nil {
		return nil, err
	}
	if err := sc.closeUnit(ctx); err != nil {
		return nil, err
	}
	for _, q := range sc.queues {
		q.trim(sc.queueLength())
	}
	return slices.SortedFunc(maps.Values(sc.queues), func(a, b *queue) int {
		return cmp.Or(cmp.Compare(a.id.topic, b.id.topic), cmp.Compare(a.id.number, b.id.number))
	}), nil
}

func (sc *scan) queueLength() int { return max(minQueue, sc.capacity/len(sc.queues)) }

// isHidden reports whether a name is one that Hadoop and Spark give to markers and to unfinished output.
func (sc *scan) isHidden(name string) bool {
	name = "/" + strings.TrimPrefix(name, sc.prefix)
	return strings.Contains(name, "/_") || strings.Contains(name, "/.")
}

func (sc *scan) addGeneric(ctx context.Context, o listed) error {
	if sc.isHidden(o.name) {
		return nil
	}
	u := sc.genericUnit(o)
	if u == nil {
		sc.unmatched++
		sc.example = o.name
		return nil
	}
	hash := crc32.ChecksumIEEE([]byte(o.name))
	if u.hasPartition { // one task reads the partition, so that its objects stay in order
		hash = crc32.ChecksumIEEE([]byte(u.topic)) + uint32(u.partition)
	}
	return sc.add(ctx, u, laneID{number: int32(hash % shards)}, laneID{})
}

// genericUnit returns the unit of an object, or nil if the config has no topic for its name.
func (sc *scan) genericUnit(o listed) *unit {
	if sc.aiven != nil {
		return sc.aiven.unitOf(o)
	}
	for _, r := range sc.routes {
		if r.pattern.MatchString(o.name) || r.pattern.MatchString(path.Base(o.name)) {
			return &unit{values: o, file: o.name, topic: r.topic}
		}
	}
	return nil
}

func (sc *scan) addArchived(ctx context.Context, o listed) error {
	base := path.Base(o.name)
	if strings.HasPrefix(base, "_") && strings.HasSuffix(base, indexExtension) { // it is requested by its name
		return nil
	}
	match := sc.names.FindStringSubmatch(base)
	if match == nil {
		if !sc.isHidden(o.name) {
			sc.unmatched++
			sc.example = o.name
		}
		return nil
	}
	topic := match[1]
	extension := match[4]
	if file := strings.TrimSuffix(o.name, extension); sc.open == nil || sc.open.file != file {
		if err := sc.closeUnit(ctx); err != nil {
			return err
		}
		partition, _ := strconv.ParseInt(match[2], 10, 32) // the pattern limits its digits
		start, _ := strconv.ParseInt(match[3], 10, 64)     // a number that is too large sorts last
		sc.open = &unit{file: file, topic: topic, start: start, partition: int32(partition), hasPartition: true}
		sc.openID = laneID{topic, int32(partition)}
	}
	switch u := sc.open; {
	case strings.HasPrefix(extension, ".keys."):
		u.keys = o
	case strings.HasPrefix(extension, ".headers."):
		u.headers = o
	case u.values.name == "", sc.class != "" && classOf(o.name) == sc.class:
		u.values = o
	case sc.class == "":
		u.rival = o.name
	}
	return nil
}

func (sc *scan) closeUnit(ctx context.Context) error {
	if sc.open == nil {
		return nil
	}
	return sc.add(ctx, sc.open, sc.openID, sc.openID)
}

// add puts a unit of the given lane into a queue, unless it belongs to another task or has been read.
func (sc *scan) add(ctx context.Context, u *unit, lane, queueID laneID) (err error) {
	if u.hasPartition {
		sc.partitions[u.topic] = max(sc.partitions[u.topic], u.partition+1)
	}
	if lane.task(sc.count) != sc.index || u.first().modified.Before(sc.notBefore) {
		return nil
	}
	if u.lane, err = sc.ledger.lane(ctx, lane); err != nil {
		return err
	}
	if read, err := sc.ledger.hasRead(ctx, u); err != nil || read {
		return err
	}
	sc.unread++
	q := sc.queues[queueID]
	if q == nil {
		q = &queue{id: queueID}
		sc.queues[queueID] = q
	}
	if q.beyond == nil || compareUnits(u, q.beyond) < 0 {
		q.units = append(q.units, u)
	}
	if n := sc.queueLength(); len(q.units) >= 2*n {
		q.trim(n)
	}
	return nil
}
