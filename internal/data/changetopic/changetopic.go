// Package changetopic finds out whether a topic of change events still has all rows of its table. SQL, the sinks
// that keep a table and `ottla topic table` call it before they read such a topic from its start.
//
// The rule is change.Origins. A topic that has lost no record costs one listing of its offsets. Any other is read
// until its records show that it is complete, or that they are not change events.
//
// To run the main tests of this package:
//
//	go test ./internal/sql/session ./internal/worker ./connect/iceberg
package changetopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
)

// sampledValues is how many values without a change event show that a topic has none.
const sampledValues = 100

// ErrNoValues means that a topic has lost records, and has no value that shows whether they were change events.
var ErrNoValues = errors.New("the oldest records have been deleted, and no value is left")

// errDecided ends the reading early.
var errDecided = errors.New("enough records have been read")

// A Reader is about to read a topic from its start.
type Reader struct {
	// Client must not be a consumer's, whose requests wait behind its fetches.
	Client *kgo.Client
	// Timeout limits a request, and a pause in the reading.
	Timeout time.Duration
	// Accept is change.IncompleteError.Accept.
	Accept string
	// ExpectsEvents means that the topic is known to have change events.
	ExpectsEvents bool
	// Group is the reader's consumer group, or "". One that has an offset in the topic has read the deleted records.
	Group string

	// Registry decodes the records that have a schema ID. Without it, Recognize may report whether a record is a
	// change event, and its code. Both may be nil.
	Registry  decode.Registry
	Recognize func(*kgo.Record) (code change.Code, isEvent bool)
	// Memo may be nil.
	Memo *Memo
}

// A Memo keeps what checks have found, so that a complete topic is not read again. The zero value is empty. It is safe
// for concurrent use.
type Memo struct{ origins sync.Map } // from a topic ID to change.Origins, which are never modified

func (m *Memo) recall(id [16]byte) change.Origins {
	if m == nil {
		return nil
	}
	stored, _ := m.origins.Load(id)
	origins, _ := stored.(change.Origins)
	return origins
}

func (m *Memo) keep(id [16]byte, origins change.Origins) {
	if m != nil && id != [16]byte{} { // an old broker has no topic IDs
		m.origins.Store(id, origins)
	}
}

// Check returns a *change.IncompleteError if a topic has change events, and lacks rows of their table. Unless the
// reader expects events, it may also return ErrNoValues.
func (r Reader) Check(ctx context.Context, name string) error {
	s := &search{Reader: r, name: name, topic: fetch.NewTopic(fetch.Via(r.Client), name), origins: change.Origins{}}
	s.hasEvents = r.ExpectsEvents
	needed, err := s.locate(ctx)
	if err == nil && needed {
		err = s.read(ctx)
	}
	if err != nil {
		return fmt.Errorf("cannot check whether topic %s has all rows of its table: %w", name, err)
	}
	if !needed {
		return nil
	}
	partition, incomplete := s.origins.FirstIncomplete(s.starts)
	switch {
	case !incomplete:
		r.Memo.keep(s.topic.Metadata().ID, s.origins)
		return nil
	case !s.hasEvents && s.values == 0:
		return ErrNoValues
	case !s.hasEvents:
		return nil
	}
	return &change.IncompleteError{
		Topic:     name,
		Partition: partition,
		LogStart:  s.starts[partition],
		Source:    s.source,
		Accept:    r.Accept,
	}
}

// A search is the state of one check.
type search struct {
	Reader
	name    string
	topic   *fetch.Topic
	starts  map[int32]int64 // of the partitions that have lost records
	ranges  map[int32]fetch.Range
	decoder *decode.Decoder
	scanner decode.Values

	origins   change.Origins
	hasEvents bool
	source    change.Source // of the first envelope
	values    int           // that have been decoded
}

// locate lists the offsets, and reports whether the records have to be read.
func (s *search) locate(ctx context.Context) (needed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	admin := kadm.NewClient(s.Client)
	starts, err := admin.ListStartOffsets(ctx, s.name)
	if err := cmp.Or(err, starts.Error()); err != nil {
		return false, err
	}
	gaps, err := fetch.GapsBelow(ctx, s.Client, starts)
	if err != nil {
		return false, err
	}
	s.starts = map[int32]int64{}
	for id, start := range starts[s.name] {
		if gaps.Of(s.name, id).Count(0, start.Offset) > 0 { // a restore skips offsets that never had records
			s.starts[id] = start.Offset
		}
	}
	if len(s.starts) == 0 {
		return false, nil
	}
	if resumes, err := s.groupResumes(ctx, admin); resumes || err != nil {
		return false, err
	}
	if err := s.topic.Refresh(ctx); err != nil {
		return false, err
	}
	if _, incomplete := s.Memo.recall(s.topic.Metadata().ID).FirstIncomplete(s.starts); !incomplete {
		return false, nil
	}
	ends, err := admin.ListCommittedOffsets(ctx, s.name)
	s.ranges = map[int32]fetch.Range{}
	for id, end := range ends[s.name] {
		s.ranges[id] = fetch.Range{From: fetch.At(starts[s.name][id].Offset), To: end.Offset}
	}
	return true, cmp.Or(err, ends.Error())
}

func (s *search) groupResumes(ctx context.Context, admin *kadm.Client) (bool, error) {
	if s.Group == "" {
		return false, nil
	}
	committed, err := groupoffset.Fetch(ctx, admin, s.Group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return false, nil
	}
	for _, offset := range committed[s.name] {
		if offset.At >= 0 {
			return true, nil
		}
	}
	return false, err
}

func (s *search) read(ctx context.Context) error {
	s.decoder = decode.New(s.Registry, s.name)
	for _, id := range slices.Sorted(maps.Keys(s.ranges)) {
		err := fetch.ReadRange(ctx, s.topic, id, s.ranges[id], fetch.Config{Timeout: s.Timeout}, s.visit)
		if errors.Is(err, errDecided) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *search) visit(r *kgo.Record) error {
	inEachPartition := len(s.ranges) == 1
	marked := false
	for _, h := range r.Headers {
		switch h.Key {
		case change.CompleteHeader:
			s.origins.AddReading(h.Value)
			s.hasEvents = true
			marked = true
		case change.PartitionsHeader:
			inEachPartition = true
		}
	}
	// Beyond the sample, only a record without a key is worth decoding: it may be a truncate event.
	if r.Value != nil && (s.values < sampledValues || r.Key == nil) {
		s.values++
		if s.inspect(r) == change.Truncated && inEachPartition {
			s.origins.Add(r.Partition, r.Offset)
			marked = true
		}
	}
	if !s.hasEvents && s.values >= sampledValues {
		return errDecided
	}
	if !marked {
		return nil
	}
	if _, incomplete := s.origins.FirstIncomplete(s.starts); !incomplete {
		return errDecided
	}
	return nil
}

// inspect notes whether a record is a change event, and returns the code of an envelope.
func (s *search) inspect(r *kgo.Record) change.Code {
	p, err := s.decoder.Value(r)
	fields := s.scanner.Scan(p.Fields())
	if err == nil && fields.IsEnvelope() {
		s.hasEvents = true
		if s.source.Table == "" {
			event, _ := change.ReadEnvelope(&s.scanner, &fields) // even an invalid one has its source
			s.source = event.Source
		}
		return fields.Code
	}
	key, _ := s.decoder.Part(r, decode.KeyPart) // a key that cannot be decoded has no schema
	hasRowSchemas := key.Schema != nil && p.Schema != nil && change.IsRowSchema(key.Schema.Name, p.Schema.Name)
	s.hasEvents = s.hasEvents || hasRowSchemas || fields.IsUnwrapped()
	if s.Recognize == nil {
		return ""
	}
	code, isEvent := s.Recognize(r)
	s.hasEvents = s.hasEvents || isEvent
	return code
}
