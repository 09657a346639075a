package sql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file learns the current columns and key of a table from the last records of its topic. After ALTER TABLE … ADD
// COLUMN in a source database, the next change event has a new schema. Each query of a table with inferred columns
// therefore starts by reading a few records of each partition, and sees the new column without another CREATE TABLE.
// The very last record may be a tombstone or a stray message, so shape.outranks chooses the most informative record.

// The numbers of offsets that are read at the end of each partition to learn about a topic.
const (
	shortTail = 8
	longTail  = 1000
	wholeTail = math.MaxInt64
)

// sampledRecords is about the number of records in a sample of a topic's fields, whatever the number of partitions.
const sampledRecords = 4000

// maxSampledColumns limits the fields of a sample. It is above maxColumns, so * fails for a topic with too many fields,
// instead of selecting only some of them.
const maxSampledColumns = 10_000

func tailRequest(topic string, offsets int64) Request {
	return Request{
		Topic:      topic,
		Partition:  func(int32) bool { return true },
		LastOffset: math.MaxInt64,
		Since:      -1,
		Tail:       offsets,
	}
}

// readTail calls f for the last records of each partition.
func readTail(ctx context.Context, source Source, topic string, offsets int64, f func(*kgo.Record) error) error {
	r, err := source.Open(ctx, tailRequest(topic, offsets))
	if err != nil {
		return err
	}
	defer r.Close()
	return readHistory(ctx, r, f)
}

// HasRecordsOfTable reports whether one of the last records of a topic is a tombstone, or has a key with fields or with
// a schema, as the records of INSERT and of change capture have.
func HasRecordsOfTable(ctx context.Context, source Source, topic string) (found bool, _ error) {
	err := readTail(ctx, source, topic, shortTail, func(r *kgo.Record) error {
		_, hasSchema := decode.FrameOf(r, decode.KeyPart)
		found = found || len(r.Key) > 0 && (r.Value == nil || hasSchema || r.Key[0] == '{')
		return nil
	})
	return found, err
}

// readSample calls f for some of the last records of a topic. It takes and returns Sampling.Seen.
func readSample(
	ctx context.Context, source Source, topic string, seen map[int32]int64, f func(*kgo.Record) error,
) (map[int32]int64, error) {
	// Stopping at the limit would leave out the newest records. So as soon as the sample is likely to exceed it, the
	// read starts again nearer to the end.
	var records, size int64
	ends, err := readSampled(ctx, source, topic, Sampling{sampledRecords, seen}, func(r *kgo.Record, all int64) error {
		records++
		size += int64(len(r.Value))
		if size > sampledBytes/8 && all > fewestSampled && size/records > sampledBytes/all {
			return errLargeSample
		}
		return f(r)
	})
	if !errors.Is(err, errLargeSample) {
		return ends, err
	}
	fewer := Sampling{max(sampledBytes/(size/records), fewestSampled), seen}
	return readSampled(ctx, source, topic, fewer, func(r *kgo.Record, _ int64) error { return f(r) })
}

// A sample of large records has fewer of them: about sampledBytes of values, but at least fewestSampled records.
const (
	sampledBytes  = 4 << 20
	fewestSampled = 100
)

var errLargeSample = errors.New("the sample is too large")

// readSampled is one attempt of readSample. It also passes f the number of offsets in the sample.
func readSampled(
	ctx context.Context, source Source, topic string, sampling Sampling, f func(*kgo.Record, int64) error,
) (map[int32]int64, error) {
	request := tailRequest(topic, longTail)
	request.Sampling = &sampling
	r, err := source.Open(ctx, request)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	_, _, offsets := r.Extent()
	if err := readHistory(ctx, r, func(record *kgo.Record) error { return f(record, offsets) }); err != nil {
		return nil, err
	}
	ends := map[int32]int64{}
	if marker, ok := r.(MarkReader); ok {
		for id, p := range marker.Mark().Partitions {
			ends[id] = p.End
		}
	}
	return ends, nil
}

func readHistory(ctx context.Context, r Reader, f func(*kgo.Record) error) error {
	for _, _, remaining := r.Extent(); remaining > 0; {
		fetch, err := r.Poll(ctx)
		if err != nil {
			return err
		}
		for _, record := range fetch.Records {
			if err := f(record); err != nil {
				return err
			}
		}
		remaining = fetch.Remaining
	}
	return nil
}

// shape is the structure of a table as one record, or the schema registry, shows it.
type shape struct {
	isEvent bool
	// hasDocuments marks a change event of MongoDB, whose schema has the document as one text.
	hasDocuments bool
	// isDelete means that the schema may be outdated. When a connector finds a row in the topic that its database no
	// longer has, it writes a delete with the schema of that row's last record.
	isDelete bool
	row      *decode.Schema // nil if the record has no schema
	key      []string       // the fields of the record's key
	hasKey   bool           // the record has a key, with or without fields
	// losesNulls means that the converter writes a zero value for NULL.
	losesNulls bool
	// losesTypes means that the converter leaves out Debezium's logical types.
	losesTypes bool

	emitted, timestamp int64 // the ts_ms of a change event, and the record's timestamp
}

// outranks reports whether s says more about the table than another shape. A stray record among change events, or
// among records with schemas, does not count even if it is newer.
func (s shape) outranks(other shape) bool {
	switch {
	case s.isEvent != other.isEvent:
		return s.isEvent
	case (s.row == nil) != (other.row == nil):
		return s.row != nil
	case s.isDelete != other.isDelete:
		return other.isDelete
	}
	return cmp.Or(cmp.Compare(s.emitted, other.emitted), cmp.Compare(s.timestamp, other.timestamp)) >= 0
}

// shapeOf returns the shape of a record, or false for a record without a row. The error is from the schema registry.
func shapeOf(d *decode.Decoder, values *decode.Values, r *kgo.Record) (s shape, ok bool, err error) {
	p, err := d.Value(r)
	if decode.IsTemporary(err) {
		return s, false, err
	}
	if err != nil || p.Value().Kind != value.Object {
		return s, false, nil
	}
	fields := values.Scan(p.Fields())
	isEvent := fields.MayBeEnvelope()
	s = shape{isEvent: isEvent, row: p.Schema, hasKey: r.Key != nil, timestamp: r.Timestamp.UnixMilli()}
	s.losesNulls = losesNulls(p.Format, p.Schema)
	s.losesTypes = losesTypes(p.Format, p.Schema)
	if isEvent {
		s.row = p.Schema.Field("after")
		event, _ := change.ReadEnvelope(values, &fields) // an invalid event has its source too
		s.hasDocuments = event.Source.HasDocuments()
		s.emitted = fields.Time
		s.isDelete = fields.Code == change.Deleted
	}

	key, err := d.Key(r, value.Null)
	if decode.IsTemporary(err) {
		return s, false, err
	}
	// Prefer the names in the schema, because a Protobuf key omits the fields that are zero, such as id = 0.
	if err == nil && key.Schema != nil {
		s.key = fieldNames(key.Schema)
	} else if err == nil {
		for it := key.Fields(); it.Next(); {
			s.key = append(s.key, it.Name())
		}
	}
	// A truncate event has neither a row nor a key.
	return s, !isEvent || fields.Code != change.Truncated, nil
}

// losesNulls reports whether ProtobufConverter writes NULL as 0 or "", as it does unless it is set to use optional
// fields. An optional integer or text field shows that setting: every change event has the nullable integer ts_ms. A
// nested message shows nothing, because it can always be absent.
func losesNulls(format decode.Format, s *decode.Schema) bool {
	if format != decode.Protobuf || s == nil {
		return false
	}
	return !slices.ContainsFunc(s.Fields, func(f decode.Field) bool {
		kind := f.Schema.Kind
		return f.Schema.Optional && (kind == value.Bigint || kind == value.Text)
	})
}

// losesTypes reports whether a Protobuf schema names none of Debezium's logical types, neither in its own fields nor in
// after and source, which are the row and the origin of a change event.
func losesTypes(format decode.Format, s *decode.Schema) bool {
	namesType := func(s *decode.Schema) bool {
		return s != nil && slices.ContainsFunc(s.Fields, func(f decode.Field) bool {
			isMessage := f.Schema.Fields != nil // its name is no logical type
			return !isMessage && strings.HasPrefix(f.Schema.Name, "io.debezium.")
		})
	}
	return format == decode.Protobuf && !namesType(s) && !namesType(s.Field("after")) && !namesType(s.Field("source"))
}

func fieldNames(s *decode.Schema) []string {
	return each(s.Fields, func(f decode.Field) string { return f.Name })
}

// newestShape returns the shape of a topic's newest row, or false if it has none.
func newestShape(ctx context.Context, topic string, o Options) (newest shape, found bool, _ error) {
	d := decode.New(o.Registry, topic)
	values := new(decode.Values)
	last := map[int32]shape{}
	add := func(r *kgo.Record) error {
		s, ok, err := shapeOf(d, values, r)
		// Within a partition, the later offset must win even if the clock has gone back. Records arrive in offset order
		// and outranks accepts equal times, so it is enough to raise the times to the previous record's.
		if previous, known := last[r.Partition]; ok && known {
			s.emitted = max(s.emitted, previous.emitted)
			s.timestamp = max(s.timestamp, previous.timestamp)
			ok = s.outranks(previous)
		}
		if ok {
			last[r.Partition] = s
		}
		return err
	}
	// Read further back only while the tail has no rows other than deletes.
	for _, offsets := range []int64{shortTail, longTail, wholeTail} {
		if err := readTail(ctx, o.Source, topic, offsets, add); err != nil {
			return newest, false, fmt.Errorf("cannot read the last records of topic %s: %w", topic, err)
		}
		if slices.ContainsFunc(slices.Collect(maps.Values(last)), func(s shape) bool { return !s.isDelete }) {
			break
		}
	}
	// The partitions are sorted so that equal times give the same choice in each query.
	for _, partition := range slices.Sorted(maps.Keys(last)) {
		if !found || last[partition].outranks(newest) {
			newest = last[partition]
			found = true
		}
	}
	return newest, found, nil
}

// registeredShape returns the shape that the latest schemas of a topic's subjects have, or false if there are none.
func registeredShape(topic string, registry decode.Registry) (s shape, found bool) {
	if registry == nil {
		return s, false
	}
	codec, err := registry(decode.Lookup{Subject: topic + "-value", Latest: true})
	if err != nil || codec.Schema == nil {
		return s, false
	}
	s.losesNulls = losesNulls(codec.Format, codec.Schema)
	s.losesTypes = losesTypes(codec.Format, codec.Schema)
	s.row = codec.Schema
	if after := s.row.Field("after"); after != nil && s.row.Field("op") != nil {
		s.isEvent = true
		s.row = after
	}
	codec, err = registry(decode.Lookup{Subject: topic + "-key", Latest: true})
	if err == nil && codec.Schema != nil {
		s.hasKey = true
		s.key = fieldNames(codec.Schema)
	}
	return s, true
}

// columns returns the columns of the row's schema.
func (s shape) columns() (all []TableColumn) {
	if s.row == nil {
		return nil
	}
	for _, f := range s.row.Fields {
		// The transform that unwraps change events adds this field to mark deletes. It is no column of the source
		// table.
		if f.Name != change.DeletedField {
			all = append(all, TableColumn{Name: f.Name, Type: f.Schema.SQLType(), Quoted: true})
		}
	}
	return all
}

// Current returns the table as a query that starts now sees it. Inferred columns and keys come from the newest record.
func (t Table) Current(ctx context.Context, o Options) (Table, error) {
	if err := t.checkSupported(); err != nil || !t.InferredColumns && t.Format != FormatDebezium {
		return t, err
	}
	s, found, err := newestShape(ctx, t.Topic, o)
	if err != nil || !found || len(s.columns()) == 0 {
		return t, err
	}
	if t.InferredColumns {
		t.Columns = s.columns()
		t.columnsTime = s.timestamp
	}
	if t.Format == FormatDebezium {
		// Note the columns with a default or NOT NULL. In an older record that lacks them, they are unknown, and not
		// NULL.
		t.filled = s.filled(t.Columns)
	}
	if t.Format == FormatDebezium && t.InferredColumns {
		// Change events have a timetz in UTC, without its zone's offset, so its value is unknown. A user who declares
		// the column as time has accepted UTC.
		t.offsetless = s.zonedTimes()
	}
	if t.InferredKey && len(s.key) > 0 {
		t.PrimaryKey = s.key
	}
	for _, name := range t.PrimaryKey {
		if !slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Name == name }) {
			return t, fmt.Errorf("the newest record of table %q lacks the key column %q; create the table again",
				t.Name, name)
		}
	}
	return t, nil
}

// DescribeTopic returns the columns that a query finds in the last records of a topic. They have types if the
// newest record has a schema.
func DescribeTopic(ctx context.Context, topic string, o Options) (columns []TableColumn, _ error) {
	d := decode.New(o.Registry, topic)
	index := map[string]int{}
	_, err := readSample(ctx, o.Source, topic, nil, func(r *kgo.Record) error {
		p, err := d.Value(r)
		if decode.IsTemporary(err) {
			return err
		}
		if err != nil || p.Value().Kind != value.Object {
			return nil
		}
		for it := p.Fields(); it.Next() && len(columns) < maxSampledColumns; {
			name := it.Name()
			if _, known := index[name]; !known {
				index[name] = len(columns)
				columns = append(columns, TableColumn{Name: name})
			}
			if field := p.Schema.Field(name); field != nil {
				columns[index[name]].Type = field.SQLType()
			}
		}
		return nil
	})
	return columns, err
}

// currentTables returns Table.Current with a cache for one query, so that all uses of a table have the same columns.
func currentTables(ctx context.Context, o Options) func(Table) (Table, error) {
	known := map[string]Table{}
	return func(t Table) (Table, error) {
		if current, found := known[t.Name]; found {
			return current, nil
		}
		current, err := t.Current(ctx, o)
		if err == nil {
			known[t.Name] = current
		}
		return current, err
	}
}
