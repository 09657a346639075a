package matrix_test

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/formats"
)

// A reader is a column of the matrix.
type reader struct {
	name        string
	plugins     []string
	needsServer bool
	notation    notation
	// lacksKeys is set if the result has only the values of the records, so that it cannot show a tombstone's key.
	lacksKeys bool
	// read returns the table that the reader has made of a recording, or the reader's rejection.
	read func(r *reading) ([]object, error)
}

// A reading is one attempt of a reader at a recording.
type reading struct {
	*recording
	reader   *reader
	target   string   // unique, like the name of a recording
	remedy   settings // of the remedies for the reader
	declared declaration
}

// durations are the kinds that Go and OpenSearch hold as numbers.
var durations = []ct.Kind{ct.Time, ct.Interval}

func readers() []*reader {
	return append([]*reader{
		{name: "sql", read: readSQL},
		{name: "streams", notation: notation{counts: durations}, read: readApplication},
		{name: "consume", read: func(r *reading) ([]object, error) {
			log, err := r.consume()
			return fold(log, r.hasEvents()), err
		}},
		{name: "console", read: readConsole},
	}, sinkReaders()...)
}

// readSQL declares a table as the manual says. It lists the columns only if no schema has their types.
func readSQL(r *reading) ([]object, error) {
	table := r.target
	var columns, options string
	if f := r.writer.format; r.writer.shape == keyed || r.writer.shape == events && !f.hasTypes {
		columns = postgresSQL.definition(r.table.Final().Columns)
	}
	if r.declared == asText {
		columns = strings.NewReplacer("double precision", "text", "numeric", "text").
			Replace(postgresSQL.definition(r.table.Columns))
	}
	if r.declared == byDocumentID {
		columns = strings.Replace(columns, "PRIMARY KEY (id)", "_id int, PRIMARY KEY (_id)", 1)
	}
	if r.hasEvents() {
		options = ", format = 'debezium'"
	}
	switch {
	case r.sqlTable != "" && r.declared != asText:
		table = r.sqlTable
	case !r.hasEvents() && r.table.Name != ct.History().Name && r.declared != asText: // no row is replaced
		table = `"` + r.topic + `"`
	default:
		err := r.execSQL(fmt.Sprintf("CREATE TABLE %s %s WITH (topic = '%s'%s)", table, columns, r.topic, options))
		if err != nil {
			return nil, err
		}
	}
	out, err := r.ottla("", "sql", "--output", "json", "SELECT * FROM "+table)
	return rowsOf(parseLines(out)), err
}

// The structs into which an application reads the tables. A column that a writer lacks stays nil.
type (
	commonValues struct {
		ID      int32            `json:"id"`
		Flag    *bool            `json:"flag,omitempty"`
		Small   *int32           `json:"small,omitempty"`
		Big     *int64           `json:"big,omitempty"`
		Ratio   *float32         `json:"ratio,omitempty"`
		Measure *float64         `json:"measure,omitempty"`
		Price   *json.Number     `json:"price,omitempty"   sql:"numeric(30,4)"`
		Code    *string          `json:"code,omitempty"`
		Phrase  *string          `json:"phrase,omitempty"`
		Raw     *[]byte          `json:"raw,omitempty"`
		Born    *time.Time       `json:"born,omitempty"    sql:"date"`
		Took    *time.Duration   `json:"took,omitempty"    sql:"interval"`
		Token   *string          `json:"token,omitempty"`
		Doc     *json.RawMessage `json:"doc,omitempty"`
	}
	times struct {
		Opens *time.Duration `json:"opens,omitempty"   sql:"time"`
		Seen  *time.Time     `json:"seen,omitempty"    sql:"timestamp"`
		Paid  *time.Time     `json:"paid,omitempty"    sql:"timestamptz"`
	}
	valuesRow struct {
		commonValues
		times
		Tags *[]*string `json:"tags,omitempty"`
	}
	millis struct {
		Opens *time.Duration `json:"opens,omitempty" sql:"time(3)"`
		Seen  *time.Time     `json:"seen,omitempty"  sql:"timestamp(3)"`
		Paid  *time.Time     `json:"paid,omitempty"  sql:"timestamptz(3)"`
	}
	millisRow struct {
		commonValues
		millis
		Tags *[]*string `json:"tags,omitempty"`
	}
	millisTextArrayRow struct {
		commonValues
		millis
		Tags *string `json:"tags,omitempty"`
	}
	textArrayRow struct {
		commonValues
		times
		Tags *string `json:"tags,omitempty"`
	}
	// limitsRow has strings, as the manual advises for NaN and for months.
	limitsRow struct {
		ID      int32   `json:"id"`
		Measure *string `json:"measure,omitempty"`
		Amount  *string `json:"amount,omitempty"`
		Took    *string `json:"took,omitempty"    sql:"interval"`
	}
	historyRow struct {
		ID     int32   `json:"id"`
		Stock  int32   `json:"stock"`
		Note   *string `json:"note,omitempty"`
		Remark *string `json:"remark,omitempty"`
		Body   string  `json:"body"`
	}
)

func readApplication(r *reading) ([]object, error) {
	switch r.table.Name {
	case ct.Values().Name:
		switch r.declared {
		case inMillis:
			return readStructs[millisRow](r)
		case asText:
			return readStructs[textArrayRow](r)
		case inMillis | asText:
			return readStructs[millisTextArrayRow](r)
		}
		return readStructs[valuesRow](r)
	case ct.Limits().Name:
		return readStructs[limitsRow](r)
	default:
		return readStructs[historyRow](r)
	}
}

func readStructs[V any](r *reading) ([]object, error) {
	registry := formats.NewRegistry("http://"+r.at.Registry, nil)
	builder := streams.NewBuilder()
	var log []entry
	if r.isKeyed() {
		collect(streams.TableOf(builder, formats.Rows[int32, V](registry, r.topic)).Stream(), &log)
	} else {
		collect(streams.From(builder, formats.Rows[struct{}, V](registry, r.topic)), &log)
	}
	err := r.runApplication(r.target, builder)
	return fold(log, false), err
}

// collect appends the records of a stream to a log. The topic has one partition, so the calls do not overlap.
func collect[K, V any](stream streams.Stream[K, V], log *[]entry) {
	streams.Transform(stream, func(in streams.Record[K, V], _ func(streams.Record[K, V])) error {
		e := entry{key: in.Key}
		if !in.Tombstone {
			e.value = quote(in.Value)
		}
		*log = append(*log, e)
		return nil
	})
}

func (r *recording) consume() (log []entry, _ error) {
	out, err := r.ottla("", "consume", r.topic, "--end", "--output", "json", "--key-as", "auto", "--value-as", "auto")
	for _, line := range parseLines(out) {
		record, _ := line.(object)
		log = append(log, entry{record["key"], record["value"]})
	}
	return log, err
}

// readConsole reads the export as CSV, which has the keys and values that the console's pages show.
func readConsole(r *reading) ([]object, error) {
	out, err := r.request("GET", "http://"+r.console+"/topics/"+r.topic+"/export?as=csv", "", "")
	if err != nil {
		return nil, err
	}
	lines, err := csv.NewReader(bytes.NewReader(out)).ReadAll()
	if err != nil {
		return nil, err
	}
	var log []entry
	for _, cells := range lines[1:] {
		e := entry{key: cells[slices.Index(lines[0], "key")]}
		if value := cells[slices.Index(lines[0], "value")]; value != "" {
			e.value = parseJSON(value)
		}
		log = append(log, e)
	}
	return fold(log, r.hasEvents()), nil
}
