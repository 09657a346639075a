package matrix_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/test/testbed"
)

const (
	s3Sink    = "io.confluent.connect.s3.S3SinkConnector"
	s3Source  = "io.confluent.connect.s3.source.S3SourceConnector"
	s3Formats = "io.confluent.connect.s3.format."
	storeKeys = "store.kafka.keys"
)

func (b *bed) storeSettings() settings {
	return settings{
		"store.url": b.store.URL, "s3.bucket.name": bucket, "s3.region": b.store.Region,
		"aws.access.key.id": b.store.AccessKey, "aws.secret.access.key": b.store.SecretKey,
	}
}

// archive writes the recording to the prefix that the target names, in one of the S3 sink's formats.
func (r *reading) archive(class string, config settings) error {
	return r.runSink(r.storeSettings(), config, settings{
		"format.class": s3Formats + class, "topics.dir": r.target,
		"flush.size": "1000", "rotate.schedule.interval.ms": "500",
	})
}

// readArchive reads the objects from the server's directory.
func readArchive(class string) func(*reading) ([]object, error) {
	return func(r *reading) ([]object, error) {
		if err := r.archive(class, nil); err != nil {
			return nil, err
		}
		dir := filepath.Join(r.store.Dir, bucket, r.target, r.topic)
		values, err := r.readObjects(filepath.Join(dir, "partition=0"), false)
		if err != nil {
			return nil, err
		}
		deleted, err := r.readObjects(filepath.Join(dir, "tombstone"), true)
		log := entriesOf(values)
		for _, key := range deleted { // the history uses no key again, so the tombstones can come last
			log = append(log, entry{key: key})
		}
		return fold(log, r.hasEvents()), err
	}
}

// readObjects returns the values or the keys in a directory, which need not exist.
func (b *bed) readObjects(dir string, wantsKeys bool) (all []any, _ error) {
	paths, _ := filepath.Glob(filepath.Join(dir, "[^_]*")) // the pattern is valid, and leaves out the indexes
	for _, path := range paths {
		if strings.Contains(filepath.Base(path), ".keys.") != wantsKeys {
			continue
		}
		more, err := b.readObject(path)
		if err != nil {
			return nil, err
		}
		all = append(all, more...)
	}
	return all, nil
}

func (b *bed) readObject(path string) ([]any, error) {
	function := "read_" + filepath.Ext(path)[1:]
	if function == "read_json" { // DuckDB would round the numbers
		text, err := os.ReadFile(path)
		return parseLines(text), err
	}
	// The driver sorts the rows of a result, so the object's rows are one list.
	result, err := b.askDuckDB(testbed.IcebergTable{},
		fmt.Sprintf("SELECT list(t) AS records FROM %s(%s) t", function, sqlText(path)))
	if err != nil {
		return nil, err
	}
	records, _ := rowOf(result[0])["records"].([]any)
	return records, nil
}

// writeFromArchive restores a complete archive of another topic.
func writeFromArchive(class string) func(*recording) error {
	return func(r *recording) error {
		original, err := r.original()
		if err != nil {
			return err
		}
		sink := &reading{recording: original, reader: &reader{plugins: []string{s3Sink}}, target: r.name + "_archive"}
		complete := settings{
			storeKeys: "true", "keys.format.class": s3Formats + class,
			"store.kafka.headers": "true", "headers.format.class": s3Formats + "json.JsonFormat",
		}
		source := settings{"topics.dir": sink.target + "/" + original.topic, "topic": r.topic}
		defer r.deleteConnector(r.name)
		return inTurn(
			func() error { return sink.archive(class, complete) },
			func() error { return r.createTopic(r.topic, "compact") },
			func() error { return r.startSource(merged(r.storeSettings(), source)) },
			func() error { return r.awaitCopy(original) },
		)
	}
}

func archiveWriters() []*writer {
	restoring := func(name, class string, f format) []*writer {
		return inFormats(writer{
			name: name, plugins: []string{s3Source}, shape: keyed, limitations: f.limitations(schemaSteps...),
			needsServer: true, write: writeFromArchive(class),
		}, f)
	}
	return slices.Concat(
		restoring("s3-json", "json.JsonFormat", bareJSON),
		restoring("s3-avro", "avro.AvroFormat", avro),
		restoring("s3-parquet", "parquet.ParquetFormat", avro),
	)
}
