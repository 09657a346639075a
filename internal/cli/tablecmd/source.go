package tablecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/cleanup"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/data/changetopic"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/metadata/gap"
)

const (
	// A sample has the first and the last records of some partitions.
	sampledPartitions = 8
	sampledRecords    = 500
)

// errEnough ends the reading of a range early.
var errEnough = errors.New("enough records have been read")

// tableSource is a topic as it was when `ottla topic table` started.
type tableSource struct {
	name       string
	partitions []offsetRange
	gaps       gap.Topic
	client     *kgo.Client
	admin      *kadm.Client
	topic      *fetch.Topic
	registry   command.Endpoint
	decoder    *decode.Decoder
	timeout    time.Duration
	// isKeyedTable is set if CREATE TABLE has created the topic for a table with a primary key.
	isKeyedTable bool
}

// An offsetRange is the offsets of a partition from start up to, but without, end.
type offsetRange struct {
	partition  int32
	start, end int64
}

func openTableSource(
	ctx context.Context, cl *kgo.Client, name string, registry command.Endpoint, timeout time.Duration,
) (*tableSource, error) {
	s := &tableSource{
		name:     name,
		client:   cl,
		admin:    kadm.NewClient(cl),
		topic:    fetch.NewTopic(fetch.Via(cl), name),
		registry: registry,
		decoder:  decode.New(rest.LazyRegistry(ctx, registry), name),
		timeout:  timeout,
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := s.topic.Refresh(ctx); errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, fmt.Errorf("topic %q does not exist", name)
	} else if err != nil {
		return nil, err
	}
	starts, startErr := s.admin.ListStartOffsets(ctx, name)
	ends, endErr := s.admin.ListCommittedOffsets(ctx, name)
	if err := cmp.Or(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return nil, fmt.Errorf("cannot list the offsets of topic %s: %w", name, err)
	}
	gaps, err := fetch.GapsBelow(ctx, cl, ends)
	if err != nil {
		return nil, err
	}
	s.gaps = gaps[name]
	for id, end := range ends[name] {
		s.partitions = append(s.partitions, offsetRange{partition: id, start: starts[name][id].Offset, end: end.Offset})
	}
	slices.SortFunc(s.partitions, func(a, b offsetRange) int { return cmp.Compare(a.partition, b.partition) })
	return s, nil
}

// size returns the number of offsets, which is at least the number of records.
func (s *tableSource) size() (n int64) {
	for _, p := range s.partitions {
		n += s.gaps[p.partition].Count(p.start, p.end)
	}
	return n
}

// read calls each for the committed records of a range, until that returns false. It skips what retention deletes
// meanwhile.
func (s *tableSource) read(ctx context.Context, r offsetRange, each func(*kgo.Record) bool) error {
	for r.start < r.end {
		bounds := fetch.Range{From: fetch.At(r.start), To: r.end}
		err := fetch.ReadRange(ctx, s.topic, r.partition, bounds, fetch.Config{Timeout: s.timeout},
			func(record *kgo.Record) error {
				if !each(record) {
					return errEnough
				}
				return nil
			})
		if deleted, ok := errors.AsType[*fetch.DeletedError](err); ok && deleted.LogStart > r.start {
			r.start = deleted.LogStart
			continue
		}
		if err != nil && !errors.Is(err, errEnough) {
			return fmt.Errorf("cannot read %s-%d: %w", s.name, r.partition, err)
		}
		break
	}
	return nil
}

// hasValue reports whether a record can become a row.
func (s *tableSource) hasValue(r *kgo.Record) bool {
	if r.Value == nil {
		return false
	}
	p, err := s.decoder.Value(r)
	return err != nil || !p.IsNull() && strings.TrimSpace(p.Text) != "null"
}

// sample calls each for some records that have values, and reports whether there are tombstones among them.
func (s *tableSource) sample(ctx context.Context, each func(*kgo.Record)) (tombstones bool, _ error) {
	visit := func(r *kgo.Record) (hasValue bool) {
		if hasValue = s.hasValue(r); hasValue {
			each(r)
		}
		tombstones = tombstones || (!hasValue && r.Key != nil)
		return hasValue
	}
	sampled := 0
	for _, p := range s.partitions {
		found := 0
		next := p.end
		err := s.read(ctx, p, func(r *kgo.Record) bool {
			if visit(r) {
				found++
			}
			next = r.Offset + 1
			return found < sampledRecords
		})
		if err != nil {
			return false, err
		}
		tail := p
		tail.start = max(next, s.gaps[p.partition].Move(p.end, -sampledRecords))
		err = s.read(ctx, tail, func(r *kgo.Record) bool {
			visit(r)
			return true
		})
		if found > 0 {
			sampled++
		}
		if err != nil || sampled == sampledPartitions {
			return tombstones, err
		}
	}
	return tombstones, nil
}

// checkWhole fails if the topic has change events, and lacks rows of their table.
func (s *tableSource) checkWhole(ctx context.Context, hasEvents bool) error {
	reader := changetopic.Reader{
		Client:        s.client,
		Timeout:       s.timeout,
		Accept:        "add --partial",
		ExpectsEvents: hasEvents,
		Registry:      rest.LazyRegistry(ctx, s.registry),
	}
	err := reader.Check(ctx, s.name)
	if errors.Is(err, changetopic.ErrNoValues) {
		return fmt.Errorf("topic %s: %w. If it had change events, read their table again with `ottla connect "+
			"snapshot CONNECTOR TABLE`. To accept a partial table, add --partial", s.name, err)
	}
	return err
}

func (s *tableSource) isCompacted(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	config, err := cleanup.Describe(ctx, s.admin, s.name)
	if err != nil {
		return false, fmt.Errorf("cannot tell whether topic %s is compacted; choose the mode with --mode: %w",
			s.name, err)
	}
	return config.Compacts, nil
}
