// Package s3 is a sink connector that writes topics to objects in Amazon S3 or a compatible store,
// under the class name, properties and object names of Confluent's S3 sink.
//
// The sink encodes each record when it arrives and appends it to a file, which is kept in memory
// and overflows into a temporary spool. All files of a Kafka partition are uploaded together, and
// only then may the partition's offset advance.
//
// Exactly-once delivery rests on three rules. An object's name is determined by its first record.
// An object is created with a conditional write and never replaced, so the first writer decides
// where it ends. And its metadata, the stamp, records that end, so that a task that finds an
// object in place adopts it and continues after its last record. The objects of one directory thus
// form a single chain, however many tasks write them and wherever each would have ended a file.
//
// A sink belongs to one goroutine, except that the files of a partition are uploaded in parallel.
package s3

import (
	"context"
	_ "embed"
	"errors"
	"time"

	"ottla.dev/ottla/connect"
)

//go:embed doc.md
var doc string

// Plugins returns the connector.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:          "io.confluent.connect.s3.S3SinkConnector",
		Title:          "S3 sink",
		Doc:            doc,
		Config:         configDef(),
		Validate:       validate,
		PluginDefaults: connect.KeepNulls(),
		Sink: func(ctx context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
			s, err := newSink(env, task)
			if err != nil {
				return nil, err
			}
			if err := connect.Errors(s.check(ctx, s.bucket.retries)); err != nil {
				return nil, errors.Join(err, s.Close())
			}
			return s, nil
		},
	}}}
}

func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, err := newSink(env, nil)
	if err != nil {
		p := connect.Problem{Property: "connector.class", Message: err.Error()}
		errors.As(err, &p)
		return []connect.Problem{p}
	}
	defer s.Close()
	s.bucket.timeout = min(s.bucket.timeout, 15*time.Second)
	problems := s.check(ctx, 0)
	if env.Config.String("s3.compression.type") == "gzip" && !s.formats[0].gzip {
		problems = append(problems, connect.Problem{
			Property: "s3.compression.type", Warning: true,
			Message: "gzip applies only to JsonFormat and ByteArrayFormat; use avro.codec or parquet.codec",
		})
	}
	if !s.bucket.conditional && !s.hasFixedBoundaries() {
		problems = append(problems, connect.Problem{
			Property: "enable.conditional.writes", Warning: true,
			Message: "without conditions, a late write of a replaced task can lose records, because where files end " +
				"depends on timing; enable them, or use no Wallclock time, no rotate.schedule.interval.ms, " +
				"and schema.compatibility=NONE",
		})
	}
	return problems
}

// hasFixedBoundaries reports whether all tasks end their files at the same records, and so write equal objects.
func (s *sink) hasFixedBoundaries() bool {
	usesClock := s.names.extractor == "Wallclock" && (s.interval > 0 || s.names.duration > 0)
	return !usesClock && s.schedule <= 0 && s.compatibility == "NONE"
}

func problem(property, message string) error {
	return connect.Problem{Property: property, Message: message}
}
