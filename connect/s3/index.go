package s3

import (
	"encoding/binary"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/change"
)

// This file writes the index of a file. Confluent's objects lack parts of a record that a copy of the topic needs: its
// offset and timestamp, the bytes of a binary header, the schema of JSON, and the end of a raw value that contains the
// separator. The index is one more object with those parts. docs/formats/connect.md defines it.

const (
	indexProperty  = "ottla.s3.index"
	indexClass     = "Index"
	indexExtension = ".index"
	indexSchema    = `{"type":"record","name":"ottla.s3.IndexEntry","fields":[` +
		`{"name":"offset","type":"long"},{"name":"previous","type":"long"},{"name":"timestamp","type":"long"},` +
		`{"name":"key_size","type":"long"},{"name":"value_size","type":"long"},` +
		`{"name":"headers","type":{"type":"array","items":{"type":"record","name":"Header","fields":[` +
		`{"name":"key","type":"string"},{"name":"value","type":["null","bytes"]}]}}}]}`

	// The names of the index's metadata. The last two follow a role's name, as in ottla.key.schema.
	settledMetadata    = "ottla.settled"
	partitionsMetadata = "ottla.partitions"
	separatorMetadata  = "ottla.separator"
	formatMetadata     = ".format"
	schemaMetadata     = ".schema"
)

// indexName returns the name of a file's index. Hive, Spark and Athena ignore names that start with an underscore.
func indexName(file string) string {
	directory, base := path.Split(file)
	return directory + "_" + base + indexExtension
}

func roleMetadata(role connect.Role, suffix string) string {
	if role == connect.RoleKey {
		return "ottla.key" + suffix
	}
	return "ottla.value" + suffix
}

// An indexer encodes the entries of a task's indexes.
type indexer struct {
	format fileFormat
	layout layout
	// always means that every file gets an index. Otherwise, unless never is set, a file gets one if it has a header
	// with exact values, or is open at a tombstone.
	always, never bool
	allHeaders    bool
	scratch, text []byte
}

func newIndexer(cfg connect.Config) *indexer {
	mode := cfg.String(indexProperty)
	return &indexer{
		format:     fileFormat{class: indexClass, extension: indexExtension},
		always:     mode == "always" || mode == "auto" && hasCompanions(cfg),
		never:      mode == "never",
		allHeaders: cfg.Bool("store.kafka.headers"),
	}
}

func hasCompanions(cfg connect.Config) bool {
	return cfg.Bool("store.kafka.keys") || cfg.Bool("store.kafka.headers")
}

// add completes an entry with its part of the index. previous is the offset of the partition's record before r.
func (x *indexer) add(e *entry, r *connect.SinkRecord, previous int64) {
	if !x.always { // the previous record may be in a file without an index, where a reader cannot find it
		previous = -1
	}
	timestamp := int64(-1)
	if !r.Timestamp.IsZero() {
		timestamp = r.Timestamp.UnixMilli()
	}
	sizes := [...]int64{connect.RoleValue: -1, connect.RoleKey: -1, connect.RoleHeader: -1}
	for _, part := range e.parts {
		sizes[part.format.role] = int64(len(part.data) - len(part.format.separator))
	}
	if r.Key == nil {
		sizes[connect.RoleKey] = -1
	}
	data := append(x.scratch[:0], 0, 0, 0, 0) // the length, as in fileFormat.encode
	numbers := [...]int64{r.Origin.Offset, previous, timestamp, sizes[connect.RoleKey], sizes[connect.RoleValue]}
	for _, n := range numbers {
		data = binary.AppendVarint(data, n)
	}
	e.needsIndex = x.always
	for _, h := range r.Headers {
		exact := h.Name == change.ExactHeader
		e.needsIndex = e.needsIndex || exact && !x.never
		if !x.never && (exact || x.allHeaders) {
			data = x.appendHeader(data, h)
		}
	}
	if standIns := e.parts[0].standIns; standIns != nil {
		for i := range standIns {
			standIns[i].Path = append([]string{change.InValue}, standIns[i].Path...)
		}
		data = x.appendHeader(data, connect.Header{Name: standInsHeader, Value: []byte(standIns.String())})
	}
	x.scratch = append(data, 0)
	binary.BigEndian.PutUint32(x.scratch, uint32(len(x.scratch)-4))
	e.parts = append(e.parts, encoded{format: &x.format, layout: &x.layout, data: x.scratch})
}

// appendHeader appends a block of Avro's array with one header.
func (x *indexer) appendHeader(data []byte, h connect.Header) []byte {
	data = appendAvroBytes(binary.AppendVarint(data, 1), h.Name)
	if h.Value == nil {
		return binary.AppendVarint(data, 0)
	}
	value, isBytes := h.Value.([]byte)
	if !isBytes {
		x.text = convert.AppendText(x.text[:0], h.Value)
		value = x.text
	}
	return appendAvroBytes(binary.AppendVarint(data, 1), value)
}

// writeIndex turns the entries of a file into its index.
func writeIndex(w io.Writer, entries io.Reader, f *file) error {
	metadata := []string{
		settledMetadata, strconv.FormatInt(f.settled, 10), partitionsMetadata, strconv.Itoa(int(f.partitions)),
	}
	for _, st := range f.streams {
		if st.format.class == indexClass || st.format.role == connect.RoleHeader {
			continue
		}
		metadata = append(metadata, roleMetadata(st.format.role, formatMetadata), st.format.class)
		if st.format.class == "ByteArrayFormat" && !slices.Contains(metadata, separatorMetadata) {
			metadata = append(metadata, separatorMetadata, string(st.format.separator))
		}
		if st.layout.schema != nil && !st.format.isContainer() {
			schema, err := convert.AppendJSONSchema(nil, st.layout.schema)
			if err != nil {
				return err
			}
			metadata = append(metadata, roleMetadata(st.format.role, schemaMetadata), string(schema))
		}
	}
	return writeAvro(w, entries, indexSchema, "snappy", f.name, metadata...)
}

// The words of partsHeader.
const (
	valuesPart  = "values"
	keysPart    = "keys"
	headersPart = "headers"
	indexPart   = "index"
)

// parts names the objects of a file, for partsHeader.
func (f *file) parts() string {
	var parts []string
	for _, st := range f.streams[:len(f.streams)-1] {
		parts = append(parts, [...]string{
			connect.RoleValue: valuesPart, connect.RoleKey: keysPart, connect.RoleHeader: headersPart,
		}[st.format.role])
	}
	if f.indexed {
		parts = append(parts, indexPart)
	}
	return strings.Join(parts, ",")
}

func hasPart(parts, part string) bool { return slices.Contains(strings.Split(parts, ","), part) }
