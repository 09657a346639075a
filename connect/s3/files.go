package s3

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/connect"
)

const (
	parallelUploads = 4
	smallFileBytes  = 1 << 20 // larger files are uploaded one at a time, which bounds memory
	fileOverhead    = 512     // the memory of a file without its name and records
	maxCaughtUp     = 4096    // bounds the memory of sink.caughtUp
)

// partition is the state of one Kafka partition.
type partition struct {
	last       int64 // the offset of the latest record
	previous   int64 // the offset of the latest record that is in a file
	history    history
	partitions int32 // of the topic, for the index; 0 until the first file with one

	// See skipsTombstone.
	latestKey, latestValue any
	hasLatest              bool

	// With Wallclock directories, earlier has the directories of existing objects by their first offset, and replayed
	// the objects whose records are arriving again. See wallclock.go.
	earlier  map[int64][]string
	replayed map[location]replay

	// Offsets are committed only where no file is open, because only there does every location's
	// next record start an object. first is the offset of the first record since such a point.
	files    map[location]*file
	first    int64
	adoptEnd int64 // the lowest last offset of the adopted files
	layouts  map[*layout]bool
	spool    spool
	memory   int64 // including tails
	tails    int64

	batch
}

// A chain is the objects of one Kafka partition in one location. A task starts a file only after the
// previous one of its chain is in the bucket, so a chain has no gaps. Different chains are uploaded in
// parallel, so the end of one implies nothing about another.
type chain struct {
	partition connect.TopicPartition
	location  location
}

// A batch is the records of a partition since its last rotation.
type batch struct {
	count    int
	start    time.Time // of the first record
	deadline time.Time // of rotate.schedule.interval.ms
	period   string    // of the latest record
}

// A file is the records for one name: an object each for their values, keys, headers and index. The first
// of these decides which records belong to the name.
type file struct {
	location location
	name     string
	stamp    stamp
	existing *stamp // of an adopted file, whose first object is in the bucket already
	foreign  bool   // another program has written an object with the first name
	streams  []*stream

	// The last stream is the index, which is uploaded only if indexed is set.
	indexed    bool
	settled    int64 // the records before this offset were all in the bucket when the file was opened
	partitions int32
}

func (f *file) accepts(e *entry) bool {
	for i, st := range f.streams {
		l := e.parts[i].layout
		keyless := &st.format.keyless
		if !st.skip && l != st.layout && l != keyless && st.layout != keyless && !l.schema.Equal(st.layout.schema) {
			return false
		}
	}
	return true
}

func (s *sink) account(p *partition, bytes int) {
	p.memory = p.memory + int64(bytes)
	s.memory = s.memory + int64(bytes)
}

func (s *sink) open(ctx context.Context, p *partition, e *entry, r *connect.SinkRecord) (*file, error) {
	f := &file{
		location: e.location,
		name:     s.names.name(e.location, r.Origin),
		stamp:    stamp{first: r.Origin, timestamp: r.Timestamp.UnixMilli()},
	}
	for _, part := range e.parts {
		f.streams = append(f.streams, &stream{format: part.format, layout: part.layout})
	}
	if c := (chain{r.Origin.TopicPartition, e.location}); s.bucket.conditional && !s.caughtUp[c] {
		if err := s.adopt(ctx, f); err != nil {
			return nil, err
		}
		if f.existing == nil && !f.foreign {
			if len(s.caughtUp) >= maxCaughtUp {
				clear(s.caughtUp)
			}
			s.caughtUp[c] = true
		}
	}
	if len(p.files) == 0 {
		p.files = map[location]*file{}
		p.layouts = map[*layout]bool{}
		p.first = r.Origin.Offset
		p.adoptEnd = math.MaxInt64
	}
	if f.existing != nil {
		p.adoptEnd = min(p.adoptEnd, f.existing.last)
	} else { // an adopted object may be older than the objects before it
		f.settled = p.first
	}
	if counter, ok := s.task.(connect.PartitionCounter); ok && s.indexer.always && p.partitions == 0 {
		// The source can do without the count, so a failure must not stop the task.
		count, _ := counter.CountPartitions(ctx, r.Origin.Topic)
		p.partitions = max(count, r.Origin.Partition+1)
	}
	f.partitions = p.partitions
	p.files[e.location] = f
	s.account(p, fileOverhead+2*len(f.name))
	for _, part := range e.parts {
		if !p.layouts[part.layout] {
			p.layouts[part.layout] = true
			s.account(p, part.layout.size)
		}
	}
	return f, nil
}

// adopt checks which objects of a new file are in the bucket already.
func (s *sink) adopt(ctx context.Context, f *file) error {
	for i, st := range f.streams {
		name := st.format.objectName(f.name)
		found, err := s.bucket.stat(ctx, name)
		switch {
		case err != nil:
			return err
		case i > 0:
			st.skip = found.stamp == *f.existing
		case !found.stamped:
			f.foreign = found.etag != ""
			return nil
		case found.stamp.first != f.stamp.first || found.stamp.timestamp != f.stamp.timestamp:
			return otherRecordsError(name, found.stamp, f.stamp)
		default:
			st.skip = true
			f.existing = &found.stamp
			f.indexed = hasPart(found.parts, indexPart) // a source waits for it
			s.env.Log.Info("the object exists already; continuing after its last record",
				"object", name, "last_offset", found.stamp.last)
		}
	}
	return nil
}

func (s *sink) append(p *partition, f *file, e *entry, at connect.Origin) error {
	p.count = p.count + 1
	f.stamp.count = f.stamp.count + 1
	f.stamp.last = at.Offset
	f.indexed = f.indexed || e.needsIndex
	p.previous = at.Offset
	if f.existing != nil && (f.stamp.count > f.existing.count || !f.accepts(e)) {
		return fmt.Errorf(
			"name conflict: the object %s (%v) was written with other settings and does not match the records up to "+
				"%v; delete it and the later objects of this partition to write them again",
			f.name+f.streams[0].format.extension, f.existing, at)
	}
	for i, st := range f.streams {
		if st.layout == &st.format.keyless {
			st.layout = e.parts[i].layout
		}
		if !st.skip {
			st.hasCells = st.hasCells || e.parts[i].hasCells
			grown := st.append(e.parts[i].data)
			p.tails += int64(grown)
			s.account(p, grown)
		}
	}
	return nil
}

// settleAdopted closes the adopted files that end at or before an offset, and uploads the keys and
// headers that their first writer did not.
func (s *sink) settleAdopted(ctx context.Context, p *partition, offset int64) error {
	if len(p.files) == 0 || offset < p.adoptEnd {
		return nil
	}
	p.adoptEnd = math.MaxInt64
	return s.publish(ctx, p, func(f *file) bool {
		if f.existing != nil && f.existing.last > offset {
			p.adoptEnd = min(p.adoptEnd, f.existing.last)
		}
		return f.existing != nil && f.existing.last <= offset
	})
}

// rotate uploads the files of a partition. Adopted files stay open until their last record.
func (s *sink) rotate(ctx context.Context, p *partition) error {
	if len(p.files) == 0 {
		return nil
	}
	if err := s.publish(ctx, p, func(f *file) bool { return f.existing == nil }); err != nil {
		return err
	}
	p.batch = batch{}
	return nil
}

// publish uploads and closes the selected files.
func (s *sink) publish(ctx context.Context, p *partition, selected func(*file) bool) error {
	files := slices.DeleteFunc(slices.Collect(maps.Values(p.files)), func(f *file) bool { return !selected(f) })
	slices.SortFunc(files, func(a, b *file) int { return cmp.Compare(a.stamp.first.Offset, b.stamp.first.Offset) })
	isLarge := func(f *file) bool {
		return slices.ContainsFunc(f.streams, func(st *stream) bool { return st.size > smallFileBytes })
	}
	// A failure starts no more files, but does not cancel those in progress: the store could still apply
	// a canceled request, and if it ignores conditions, replace an object of the next task.
	small, smallCtx := errgroup.WithContext(ctx)
	small.SetLimit(parallelUploads)
	for _, f := range files {
		if !isLarge(f) {
			small.Go(func() error {
				if err := smallCtx.Err(); err != nil {
					return err
				}
				return s.upload(ctx, p, f)
			})
		}
	}
	if err := small.Wait(); err != nil {
		return err
	}
	if p.spool.file != nil && slices.ContainsFunc(files, isLarge) {
		s.spill(p) // makes space for the upload's buffers if it can
	}
	for _, f := range files {
		if isLarge(f) {
			s.report("uploading " + f.name)
			if err := s.upload(ctx, p, f); err != nil {
				return err
			}
		}
		s.closeFile(p, f)
	}
	if len(p.files) == 0 {
		s.release(p)
	}
	return nil
}

// upload stores the objects of a file in order.
func (s *sink) upload(ctx context.Context, p *partition, f *file) (err error) {
	defer func() { // the worker recovers only the panics of the task's own goroutine
		if r := recover(); r != nil {
			err = fmt.Errorf("cannot write %s: panic: %v", f.name, r)
		}
	}()
	for i, st := range f.streams {
		isIndex := st.format.class == indexClass
		if st.skip || isIndex && !f.indexed {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		o := object{
			name:      st.format.objectName(f.name),
			stamp:     f.stamp,
			parts:     f.parts(),
			exclusive: s.bucket.conditional,
			companion: i > 0,
			taken:     i == 0 && f.foreign,
			size:      st.size,
		}
		records := func() io.Reader { return p.spool.reader(st) }
		o.write = func(w io.Writer) error {
			if isIndex {
				return writeIndex(w, records(), f)
			}
			return st.format.write(w, records, st, o.name)
		}
		if f.existing != nil && *f.existing != f.stamp {
			s.env.Log.Warn("records have left the topic since their values were stored, so this object has fewer",
				"object", o.name, "records", f.stamp.count, "values", f.existing.count)
		}
		if err := s.bucket.put(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func (s *sink) closeFile(p *partition, f *file) {
	delete(p.files, f.location)
	s.account(p, -fileOverhead-2*len(f.name))
	for _, st := range f.streams {
		p.tails -= int64(st.memory)
		s.account(p, -st.memory-extentBytes*len(st.extents))
	}
	if f.existing != nil {
		s.adopted++
	} else {
		s.uploaded++
	}
}

// release discards the files of a partition.
func (s *sink) release(p *partition) {
	s.memory -= p.memory
	p.spool.close()
	p.files = nil
	p.layouts = nil
	p.memory = 0
	p.tails = 0
	p.batch = batch{}
}

// limitMemory frees the memory of the partition that uses most, until the task is within its limit.
// It moves records to the spool if it can, and otherwise uploads files early.
func (s *sink) limitMemory(ctx context.Context) error {
	if s.memory <= s.memoryLimit {
		return nil
	}
	largest := slices.SortedFunc(maps.Values(s.partitions), func(a, b *partition) int {
		return cmp.Compare(b.memory, a.memory)
	})
	for _, p := range largest {
		if s.memory <= s.memoryLimit-s.memoryLimit/8 { // so that the next records fit too
			break
		}
		shortage := s.spill(p)
		if shortage == "" {
			continue
		}
		shortage = "files are uploaded before flush.size is reached, because " + shortage
		if s.shortage == "" {
			s.env.Log.Warn(shortage)
		}
		s.shortage = shortage
		s.shortageAt = s.now()
		if err := s.rotate(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// spill moves the records of a partition to its spool. It returns the reason if it cannot.
func (s *sink) spill(p *partition) (shortage string) {
	spooled := p.tails
	for _, other := range s.partitions {
		spooled += other.spool.size
	}
	switch {
	case p.tails < p.memory/4:
		return "too many files are open; raise ottla.s3.buffer.bytes, or partition by fewer values"
	case spooled > s.diskLimit:
		return "the buffer and the spool are full; raise ottla.s3.spool.bytes or ottla.s3.buffer.bytes"
	}
	for _, f := range p.files {
		for _, st := range f.streams {
			size := st.memory
			if size == 0 {
				continue
			}
			if err := p.spool.spill(st); err != nil {
				return fmt.Sprintf(
					"the spool cannot be written (%v); give the worker a writable TMPDIR, or raise ottla.s3.buffer.bytes",
					err)
			}
			p.tails -= int64(size)
			s.account(p, extentBytes-size)
		}
	}
	return ""
}
