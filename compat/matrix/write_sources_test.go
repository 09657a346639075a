package matrix_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const spoolDir = "com.github.jcustenborder.kafka.connect.spooldir.SpoolDir"

// runSource runs a source that finds all rows of the table at its start.
func (r *recording) runSource(config ...settings) error {
	defer r.deleteConnector(r.name)
	if err := r.startSource(merged(config...)); err != nil {
		return err
	}
	return r.settle(len(r.table.Changes))
}

// writeFile returns the path of a new file in a directory of its own.
func (r *recording) writeFile(name, content string) (string, error) {
	dir, err := r.directory(r.name)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name)
	return path, os.WriteFile(path, []byte(content), 0o600)
}

func (r *recording) jsonLines() string {
	var file strings.Builder
	for _, row := range r.rows() {
		file.WriteString(speller(spellJSON).object(r.table.Columns, row) + "\n")
	}
	return file.String()
}

func (r *recording) readDirectory(name, content string, config settings) error {
	path, err := r.writeFile(name, content)
	if err != nil {
		return err
	}
	return r.runSource(settings{"topic": r.topic, "input.path": filepath.Dir(path)}, config)
}

func writeDirectoryCSV(r *recording) error {
	names := map[ct.Kind]string{
		ct.Bool: "boolean", ct.Int32: "int32", ct.Int64: "int64", ct.Float32: "float32", ct.Float64: "float64",
		ct.Decimal: fmt.Sprintf("decimal(%d)", ct.DecimalScale), ct.Date: "date", ct.Time: "time",
		ct.Instant: "timestamp",
	}
	var types []string
	for _, c := range r.table.Columns {
		if name, has := names[c.Kind]; has {
			types = append(types, c.Name+":"+name)
		}
	}
	config := settings{"csv.column.types": strings.Join(types, ",")}
	return r.readDirectory("rows.csv", csvOf(r.table.Columns, r.rows()), config)
}

func (r *recording) readSpoolDir(content string, config settings) error {
	done, err := r.directory(r.name + "-done")
	if err != nil {
		return err
	}
	paths := settings{"input.file.pattern": "rows", "finished.path": done, "error.path": done}
	return r.readDirectory("rows", content, merged(paths, config))
}

func writeFileStream(r *recording) error {
	path, err := r.writeFile("rows", r.jsonLines())
	if err != nil {
		return err
	}
	return r.runSource(textConverters, settings{"topic": r.topic, "file": path})
}

// request sends a request, and returns the body of a successful response.
func (b *bed) request(method, url, contentType, body string) ([]byte, error) {
	request, err := http.NewRequestWithContext(b.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", contentType)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %.1000s", response.Status, text)
	}
	return text, err
}

func writeWebhook(r *recording) error {
	address := testbed.FreeAddr(r.T)
	defer r.deleteConnector(r.name)
	err := r.startSource(settings{
		"topic": r.topic, "listen.address": address, "key.field": "/id", "key.converter": stringConverter,
		"auth.type": "basic", "auth.username": "shop", "auth.secret": "a-secret-of-the-test",
	})
	if err == nil {
		err = r.createTopic(r.topic, "compact")
	}
	if err != nil {
		return err
	}
	return r.playRecords(func(_ string, row ct.Row) error {
		return r.await(func() error { // until the connector listens
			_, err := r.request("POST", "http://shop:a-secret-of-the-test@"+address, "application/json",
				speller(spellJSON).object(r.table.Columns, row))
			return err
		})
	})
}

// writeGenerator gives the generator one choice for each field, and so runs it once for each row.
func writeGenerator(r *recording) error {
	for i, row := range r.rows() {
		var fields []string
		for _, c := range r.table.Columns {
			fields = append(fields, fmt.Sprintf(`{"name":%q,"type":{"type":%s,"arg.properties":{"options":[%s]}}}`,
				c.Name, avroTypes[c.Kind][0], spellJSON(c, row[c.Name])))
		}
		name := fmt.Sprint(r.name, "-", i)
		err := r.startConnector(name, r.extra, settings{
			"connector.class": r.writer.plugins[0], "kafka.topic": r.topic, "iterations": "1", "max.interval": "0",
			"schema.string": `{"type":"record","name":"Row","fields":[` + strings.Join(fields, ",") + "]}",
		})
		if err == nil {
			err = r.settle(i + 1)
		}
		r.deleteConnector(name)
		if err != nil {
			return err
		}
	}
	return nil
}

// original records the table with `ottla produce`, for a source that copies another topic.
func (r *recording) original() (*recording, error) {
	original := &recording{bed: r.bed, writer: produceWriter(r.writer.format), table: r.table, name: r.name + "_in"}
	return original, original.record()
}

// writeMirror copies a topic of the same node, which then stands for the other cluster too.
func writeMirror(r *recording) error {
	original, err := r.original()
	if err != nil {
		return err
	}
	r.topic = "primary." + original.topic
	defer r.deleteConnector(r.name)
	err = r.startConnector(r.name, r.extra, settings{
		"connector.class": r.writer.plugins[0], "topics": original.topic, "replication.factor": "1",
		"source.cluster.alias": "primary", "source.cluster.bootstrap.servers": r.at.Broker,
		"target.cluster.alias": "backup", "target.cluster.bootstrap.servers": r.at.Broker,
		"offset-syncs.topic.replication.factor": "1",
	})
	if err != nil {
		return err
	}
	return r.awaitCopy(original)
}

// awaitCopy waits for the number of records, because the table is already complete before the replay.
func (r *recording) awaitCopy(original *recording) error {
	return r.await(func() error {
		if err := r.rejection(r.name); err != nil {
			return wait.Stop(err)
		}
		log, err := r.consume()
		if int64(len(log)) <= original.last {
			return errors.Join(fmt.Errorf("the copy has %d records", len(log)), err)
		}
		return nil
	})
}

func sourceWriters() []*writer {
	const directory = "ottla.connect.directory.DirectorySourceConnector"
	ofJSON := func(name, class string, isText bool, write func(*recording) error) []*writer {
		return inFormats(writer{
			name: name, plugins: []string{class}, limitations: bareJSON.limitations(), isText: isText, write: write,
		}, bareJSON)
	}
	spoolLines := func(r *recording) error { return r.readSpoolDir(r.jsonLines(), textConverters) }
	return slices.Concat(
		inFormats(writer{
			name: "directory-csv", plugins: []string{directory}, limitations: csvLimitations(nil), isEncoded: true,
			write: writeDirectoryCSV,
		}, connectFormats...),
		ofJSON("directory-jsonl", directory, false, func(r *recording) error {
			return r.readDirectory("rows.jsonl", r.jsonLines(), nil)
		}),
		ofJSON("filestream", "org.apache.kafka.connect.file.FileStreamSourceConnector", true, writeFileStream),
		ofJSON("spooldir-json", spoolDir+"SchemaLessJsonSourceConnector", true, spoolLines),
		ofJSON("spooldir-lines", spoolDir+"LineDelimitedSourceConnector", true, spoolLines),
		inFormats(writer{
			name: "spooldir-csv", plugins: []string{spoolDir + "CsvSourceConnector"},
			// A generated schema has only strings, and none of them is null.
			limitations: ct.Limitations{
				Kinds: []ct.Kind{ct.Bool, ct.Bytes},
				Value: func(_ ct.Kind, _ string, isNull bool) bool { return isNull },
			},
			write: func(r *recording) error {
				return r.readSpoolDir(csvOf(r.table.Columns, r.rows()),
					settings{"csv.first.row.as.header": "true", "schema.generation.enabled": "true"})
			},
		}, connectJSON),
		inFormats(writer{
			name: "webhook", plugins: []string{"ottla.connect.webhook.WebhookSourceConnector"}, shape: keyed,
			limitations: bareJSON.limitations(removalSteps...), write: writeWebhook,
		}, bareJSON),
		inFormats(writer{
			name: "generator", plugins: []string{"io.confluent.kafka.connect.datagen.DatagenConnector"},
			limitations: ct.Limitations{
				Kinds: []ct.Kind{
					ct.Decimal, ct.Numeric, ct.Bytes, ct.Date, ct.Time, ct.Timestamp, ct.Instant, ct.Interval, ct.UUID,
					ct.JSON, ct.Texts,
				},
				Value: func(kind ct.Kind, text string, isNull bool) bool {
					return isNull || isNotFinite(kind, text, false)
				},
			},
			write: writeGenerator,
		}, connectJSON),
		inFormats(writer{
			name: "mirror", plugins: []string{"org.apache.kafka.connect.mirror.MirrorSourceConnector", bytesConverter},
			shape: keyed, limitations: avro.limitations(schemaSteps...), write: writeMirror,
		}, avro),
	)
}
