package s3

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// sink implements connect.BufferedSink.
type sink struct {
	env     connect.Env
	task    connect.SinkTask
	now     func() time.Time
	bucket  *bucket
	names   *partitioner
	indexer *indexer

	formats, tombstoneFormats []*fileFormat

	flushSize, maxOpen     int
	interval, schedule     time.Duration
	rotateOnChange         bool
	compatibility, onNull  string
	reportNulls            bool
	memoryLimit, diskLimit int64

	partitions map[connect.TopicPartition]*partition
	memory     int64 // the sum over all partitions
	entry      entry // of the current record
	// caughtUp has the chains whose end this task has found, so that their next files need no check for an
	// existing object. Only a zombie can extend them, which the conditional write detects.
	caughtUp map[chain]bool

	uploaded, adopted int64  // files
	shortage          string // why files were last uploaded early
	shortageAt        time.Time
	mayNotList        bool // see listEarlier
}

// An entry is a record that is ready to be appended.
type entry struct {
	location location
	period   string    // the time-based directory, if there is one
	time     time.Time // zero if it is not needed, or the record has none
	parts    []encoded // the last one is for the index

	needsIndex bool
}

type encoded struct {
	format *fileFormat
	layout *layout
	data   []byte

	standIns change.Exacts // those that data lacks
	hasCells bool          // data starts with a frame of cells
}

func newSink(env connect.Env, task connect.SinkTask) (s *sink, err error) {
	cfg := env.Config
	all := env.Config.Original()
	s = &sink{
		env:           env,
		task:          task,
		now:           time.Now,
		indexer:       newIndexer(cfg),
		partitions:    map[connect.TopicPartition]*partition{},
		caughtUp:      map[chain]bool{},
		flushSize:     int(cfg.Int("flush.size")),
		maxOpen:       int(cfg.Int("partitioner.max.open.files")),
		interval:      cfg.Millis("rotate.interval.ms"),
		schedule:      cfg.Millis("rotate.schedule.interval.ms"),
		compatibility: cfg.String("schema.compatibility"),
		onNull:        nullBehavior(cfg),
		memoryLimit:   cfg.Int("ottla.s3.buffer.bytes"),
		diskLimit:     cfg.Int("ottla.s3.spool.bytes"),
		reportNulls: cfg.Bool("report.null.values.to.dlq") &&
			strings.TrimSpace(all["errors.deadletterqueue.topic.name"]) != "" &&
			strings.EqualFold(strings.TrimSpace(all["errors.tolerance"]), "all"),
	}
	if s.onNull == "write" && !cfg.Bool("store.kafka.keys") {
		return nil, problem("behavior.on.null.values",
			"write stores the keys of tombstones, so it needs store.kafka.keys=true")
	}
	if s.names, err = newPartitioner(cfg); err != nil {
		return nil, err
	}
	// With Wallclock, a file must hold consecutive records: a task that adopts it cannot know which
	// records its writer gave to another directory.
	s.rotateOnChange = s.names.extractor == "Wallclock" || s.interval > 0 && cfg.Bool("rotate.file.on.partition.change")
	if s.formats, err = newFormats(cfg, cfg.Bool("store.kafka.keys")); err != nil {
		return nil, err
	}
	if s.tombstoneFormats, err = newFormats(cfg, s.mayWriteTombstones()); err != nil {
		return nil, err
	}
	if s.bucket, err = newBucket(env); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *sink) check(ctx context.Context, retries int) []connect.Problem {
	return s.bucket.check(ctx, s.names.prefix, retries)
}

func (s *sink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	now := s.now()
	for _, r := range records {
		p := s.partitions[r.Origin.TopicPartition]
		if p == nil {
			p = &partition{last: -1, previous: -1}
			s.partitions[r.Origin.TopicPartition] = p
		}
		if r.Origin.Offset <= p.last {
			return fmt.Errorf("the offsets went back from %d to %v, so the log was truncated or the topic recreated; "+
				"the task restarts at its committed offset", p.last, r.Origin)
		}
		p.last = r.Origin.Offset
		if err := s.put(ctx, p, r, now); err != nil {
			return err
		}
		if err := s.settleAdopted(ctx, p, p.last); err != nil {
			return err
		}
		if p.count >= s.flushSize {
			if err := s.rotate(ctx, p); err != nil {
				return err
			}
		}
		if err := s.limitMemory(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *sink) put(ctx context.Context, p *partition, r *connect.SinkRecord, now time.Time) error {
	if r.Value == nil {
		if skips, err := s.skipsTombstone(ctx, p, r); skips || err != nil {
			return err
		}
	}
	p.noteLatest(r)
	e, err := s.prepare(p, r, now)
	if err != nil {
		return s.task.Reject(ctx, r, err)
	}
	if err := s.settleAdopted(ctx, p, r.Origin.Offset-1); err != nil {
		return err
	}
	if err := s.redirect(ctx, p, e, r, now); err != nil {
		return err
	}
	if s.endsBatch(p, e) {
		if err := s.rotate(ctx, p); err != nil {
			return err
		}
	}
	f := p.files[e.location]
	if f == nil {
		if f, err = s.open(ctx, p, e, r); err != nil {
			return err
		}
	}
	if p.count == 0 && s.schedule > 0 {
		p.deadline = nextSchedule(now, s.schedule, s.names.zone)
	}
	if p.start.IsZero() {
		p.start = e.time
	}
	if e.period != "" {
		p.period = e.period
	}
	if r.Value == nil {
		s.orderAround(p)
	}
	return s.append(p, f, e, r.Origin)
}

// prepare encodes a record and finds its location. An error concerns only this record.
func (s *sink) prepare(p *partition, r *connect.SinkRecord, now time.Time) (e *entry, err error) {
	e = &s.entry
	*e = entry{location: location{r.Topic, s.names.tombstones}, parts: e.parts[:0]}
	if (s.interval > 0 || s.names.duration > 0) && (r.Value != nil || s.names.extractor != "RecordField") {
		if e.time, err = s.names.time(r, now); err != nil && r.Value != nil {
			return nil, err
		} else if err != nil {
			e.time = time.Time{}
		}
	}
	formats := s.tombstoneFormats
	if r.Value != nil {
		formats = s.formats
		directory, err := s.names.directory(r, e.time)
		if err != nil {
			return nil, err
		}
		e.location.directory = s.names.withSchema(directory, r.ValueSchema)
		if s.names.duration > 0 {
			e.period = directory
		}
	}
	for _, f := range formats {
		part := encoded{format: f}
		switch {
		case f.role == connect.RoleKey:
			part.layout, part.data, err = f.encodeKey(r)
		case f.role == connect.RoleHeader:
			part.layout, part.data, err = f.encodeHeaders(r)
		case r.Value == nil:
			continue
		default:
			schema, project := p.history.resolve(r.ValueSchema, s.compatibility)
			if part, err = f.encodeValue(r, schema, project(r.Value)); err != nil {
				return nil, err
			}
		}
		if err != nil {
			return nil, fmt.Errorf("cannot write to a %s file: %w", f.extension, err)
		}
		e.parts = append(e.parts, part)
	}
	s.indexer.add(e, r, p.previous)
	return e, s.checkLocation(p, e, r)
}

// checkLocation checks the names that a new file would have. It assumes the longest offset, so that
// whether a record is rejected does not depend on where files start.
func (s *sink) checkLocation(p *partition, e *entry, r *connect.SinkRecord) error {
	if r.Value != nil && s.mayWriteTombstones() && e.location.directory == s.names.tombstones {
		return problem("tombstone.encoded.partition",
			"the directory of tombstones is also that of this record; choose another")
	}
	if p.files[e.location] != nil {
		return nil
	}
	name := s.names.name(e.location, connect.Origin{TopicPartition: r.Origin.TopicPartition, Offset: 1 << 62})
	for _, part := range e.parts {
		if err := checkName(part.format.objectName(name)); err != nil {
			return err
		}
	}
	return nil
}

// endsBatch reports whether the open files must be uploaded before a record is appended. Unlike in Confluent's
// connector, rotate.interval.ms applies with every partitioner, and a new schema counts only in a directory that has an
// open file.
func (s *sink) endsBatch(p *partition, e *entry) bool {
	switch f := p.files[e.location]; {
	case s.interval > 0 && !p.start.IsZero() && !e.time.IsZero() && e.time.Sub(p.start) >= s.interval:
		return true
	case s.rotateOnChange && e.period != "" && p.period != "" && e.period != p.period:
		return true
	case f == nil:
		return s.maxOpen > 0 && len(p.files) >= s.maxOpen
	default:
		return f.existing == nil && !f.accepts(e)
	}
}

func (s *sink) Flush(ctx context.Context) (map[connect.TopicPartition]int64, error) {
	now := s.now()
	pending := map[connect.TopicPartition]int64{}
	for tp, p := range s.partitions {
		scheduled := s.schedule > 0 && !now.Before(p.deadline)
		elapsed := s.interval > 0 && s.names.extractor == "Wallclock" && now.Sub(p.start) >= s.interval
		if p.count > 0 && (scheduled || elapsed) {
			if err := s.rotate(ctx, p); err != nil {
				return nil, err
			}
		}
		if len(p.files) > 0 {
			pending[tp] = p.first
		}
	}
	s.report("")
	return pending, nil
}

func (s *sink) report(activity string) {
	var files, records, spooled int64
	for _, p := range s.partitions {
		files = files + int64(len(p.files))
		records = records + int64(p.count)
		spooled = spooled + p.spool.size
	}
	progress := connect.Progress{Activity: activity, Gauges: map[string]float64{
		"open_files":       float64(files),
		"buffered_records": float64(records),
		"buffered_bytes":   float64(s.memory),
		"spooled_bytes":    float64(spooled),
		"uploaded_files":   float64(s.uploaded), "adopted_files": float64(s.adopted),
	}}
	if activity == "" && records > 0 {
		progress.Activity = fmt.Sprintf("holding %d records until flush.size or a rotation interval is reached",
			records)
	}
	if s.shortage != "" && s.now().Sub(s.shortageAt) < time.Hour {
		progress.Warnings = append(progress.Warnings, s.shortage)
	}
	if s.bucket.tagsRejected.Load() {
		progress.Warnings = append(progress.Warnings,
			"objects have no tags, because the store rejected them; grant s3:PutObjectTagging and restart the task")
	}
	if s.mayNotList {
		progress.Warnings = append(progress.Warnings, "a crash can repeat records in a later Wallclock directory, "+
			"because the task may not list its objects; grant s3:ListBucket for topics.dir and restart the task")
	}
	if s.bucket.ignoresConditions.Load() {
		progress.Warnings = append(progress.Warnings, ignoredConditionsWarning)
	}
	s.env.Host.Report(progress)
}

func (s *sink) Revoke(partitions []connect.TopicPartition) {
	for _, tp := range partitions {
		if p := s.partitions[tp]; p != nil {
			s.release(p)
			delete(s.partitions, tp)
		}
	}
	maps.DeleteFunc(s.caughtUp, func(c chain, _ bool) bool { return slices.Contains(partitions, c.partition) })
}

func (s *sink) Close() error {
	for _, p := range s.partitions {
		s.release(p)
	}
	s.bucket.transport.CloseIdleConnections()
	return nil
}
