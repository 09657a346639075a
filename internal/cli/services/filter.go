package services

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/sql/filter"
)

// recordFilter decodes and filters records as the web console does.
type recordFilter struct {
	*filter.Filter
	formats  payload.Formats
	registry decode.Registry
	decoders map[string]*payload.Decoder // by topic
}

// Filter parses the filter of consume.
func (services) Filter(ctx context.Context, f command.Filtering) (command.RecordFilter, error) {
	parsed, err := filter.Parse(f.Filter, time.Now())
	if err != nil {
		return nil, err
	}
	return &recordFilter{
		Filter:   parsed,
		formats:  payload.Formats{Key: payload.Format(f.KeyFormat), Value: payload.Format(f.ValueFormat)},
		registry: rest.LazyRegistry(ctx, f.Registry),
		decoders: map[string]*payload.Decoder{},
	}, nil
}

func (f *recordFilter) Match(r *kgo.Record) (bool, error) {
	if f.decoders[r.Topic] == nil {
		f.decoders[r.Topic] = &payload.Decoder{Registry: f.registry, Topic: r.Topic}
	}
	return f.decoders[r.Topic].Message(r, f.formats).Match(f.Filter)
}
