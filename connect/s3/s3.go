// Package s3 has a sink that writes topics to objects in Amazon S3 or a compatible store, and a source that reads
// objects, under the class names, properties and object names of Confluent's connectors.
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
//
// The files are:
//
//   - bucket.go, credentials.go, upload.go, download.go, conflict.go: the store
//   - sink.go, config.go, files.go, spool.go, evolve.go, tombstone.go: the sink and its open files
//   - partitioner.go, joda.go, wallclock.go: the names of objects
//   - format.go, avro.go, parquet.go, parquet_types.go, index.go: writing the formats
//   - exact.go, widen.go, transcode.go: exact values in them
//   - read.go, avro_read.go, parquet_read.go: reading them
//   - source.go and source_*.go: the source
package s3

import (
	"context"
	_ "embed"
	"errors"
	"strconv"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/logical"
)

const validationTimeout = 15 * time.Second

var (
	//go:embed doc.md
	doc string
	//go:embed source.md
	sourceDoc string
)

// Plugins returns the sink and the source.
func Plugins() connect.Plugins {
	return connect.Plugins{Connectors: []connect.Connector{{
		Class:           "io.confluent.connect.s3.S3SinkConnector",
		Title:           "S3 sink",
		Doc:             doc,
		Config:          configDef(),
		Validate:        validate,
		PluginDefaults:  pluginDefaults(),
		EarlierDefaults: earlierDefaults(),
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
	}, {
		Class:          "io.confluent.connect.s3.source.S3SourceConnector",
		Aliases:        []string{aivenClass},
		Title:          "S3 source",
		Doc:            sourceDoc,
		Config:         sourceDef(),
		Validate:       validateSource,
		PluginDefaults: connect.KeepNulls(),
		Source:         runSource,
		Tasks: func(_ context.Context, _ connect.Env, n int) (tasks []map[string]string, _ error) {
			for i := range n {
				tasks = append(tasks, map[string]string{"task.index": strconv.Itoa(i), "task.count": strconv.Itoa(n)})
			}
			return tasks, nil
		},
		ExactlyOnce:         func(connect.Config) bool { return true },
		PrefersTransactions: true,
		CheckOffset:         checkSourceOffset,
	}}}
}

func pluginDefaults() map[string]string {
	defaults := connect.KeepNulls()
	defaults[convert.KeepTextProperty] = "true"
	return defaults
}

// earlierDefaults keep the names and the column types on which the readers of an existing archive may rely.
func earlierDefaults() []connect.EarlierDefault {
	has := func(property, class string) func(connect.Config) bool {
		return func(cfg connect.Config) bool { return simpleName(cfg.String(property)) == class }
	}
	return []connect.EarlierDefault{
		{
			Version: 1, Property: indexProperty, Value: "never", // any record with exact values would start an index
			Risk: "the S3 source cannot restore exact values, timestamps, binary headers, or the order of records",
		},
		{
			Version: 1, Property: typesProperty, Value: "avro", Applies: has("format.class", "ParquetFormat"),
			Risk: "query engines read some decimals as floats, and Debezium's dates and times as integers",
		},
		{
			Version: 1, Property: logical.Property, Value: logical.Off,
			Applies: func(cfg connect.Config) bool { return !has("format.class", "ByteArrayFormat")(cfg) },
			Risk:    "query engines read stand-ins for values such as NaN and times with microseconds",
		},
		{
			Version: 1, Property: escapeProperty, Value: "false", Applies: has("partitioner.class", "FieldPartitioner"),
			Risk: "query engines misread a partition value that contains a character such as /",
		},
	}
}

func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, err := newSink(env, nil)
	if err != nil {
		return asProblems(err)
	}
	defer s.Close()
	s.bucket.timeout = min(s.bucket.timeout, validationTimeout)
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

func asProblems(err error) []connect.Problem {
	p := connect.Problem{Property: "connector.class", Message: err.Error()}
	errors.As(err, &p)
	return []connect.Problem{p}
}

func problem(property, message string) error {
	return connect.Problem{Property: property, Message: message}
}
