package topics

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/browse"
	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/sql/csvrow"
)

// export downloads the records that match a query, oldest first and without aborted ones, so that
// producing the file again keeps the order of each partition.
func export(w http.ResponseWriter, r *web.Request) error {
	q, err := with((*topic).query)(r)
	if err != nil {
		return err
	}
	c, _, err := q.cursor(q.filter != nil)
	if err == nil && c.Partial {
		err = errors.New(
			"the export would be incomplete: some partitions do not respond, or the search leaves out remote storage",
		)
	}
	if err != nil {
		return err
	}

	// Read before writing anything, so that an error such as a missing ACL can still be shown as a
	// page.
	reader := browse.NewReader(q.fetch, c, false)
	if _, err := reader.Peek(r.Ctx); err != nil {
		return err
	}

	out := bufio.NewWriter(w)
	name := q.Name + ".jsonl"
	kind := "application/jsonl"
	write := func(record *browse.Record, _ *payload.Message) error {
		_, err := fmt.Fprintf(out, `{"topic":%s,"partition":%d,"offset":%d,"timestamp":%s,%s}`+"\n",
			payload.Quote(q.Name), record.Partition, record.Offset, timestampJSON(record), recordFields(&record.Record))
		return err
	}
	if r.Value("as") == "csv" {
		name = q.Name + ".csv"
		kind = "text/csv; charset=utf-8"
		write = q.csvWriter(out)
	}

	w.Header().Set("Content-Type", kind)
	w.Header().Set("Content-Disposition", `attachment; filename="`+name+`"`) // a topic name needs no escapes
	n, err := q.writeAll(reader, write)
	if err == nil {
		err = out.Flush()
	}
	r.Audit(fmt.Sprintf("export %d records of topic %s", n, q.Name), err)
	if err != nil {
		panic(http.ErrAbortHandler) // the browser must not take a part for the whole file
	}
	return nil
}

func (q *query) writeAll(reader *browse.Reader, write func(*browse.Record, *payload.Message) error) (n int, err error) {
	// Decoding is skipped if nothing needs it; no filter matches a nil message.
	decode := q.filter != nil || q.r.Value("as") == "csv"
	for {
		record, err := reader.Next(q.r.Ctx)
		if record == nil {
			return n, err
		}
		var m *payload.Message
		if decode {
			m = q.decoder.Message(&record.Record, q.formats)
		}
		if record.State != browse.Aborted && q.selects(record, m, new(doubts)) {
			if err := write(record, m); err != nil {
				return n, err
			}
			n++
		}
	}
}

func (q *query) csvWriter(out *bufio.Writer) func(*browse.Record, *payload.Message) error {
	line := func(cells ...string) error {
		_, err := out.Write(csvrow.AppendTexts(out.AvailableBuffer(), cells))
		return err
	}
	titles := append([]string{"partition", "offset", "timestamp", "key", "value", "headers"}, q.columns...)
	_ = line(titles...) // an error recurs at the flush
	return func(r *browse.Record, m *payload.Message) error {
		var headers []string
		for _, h := range m.Headers {
			headers = append(headers, h.Name+"="+h.Text)
		}
		cells := []string{
			itoa(r.Partition), itoa(r.Offset), strings.Trim(timestampJSON(r), `"`), m.Key.Text, m.Value.Text,
			strings.Join(headers, ","),
		}
		for _, name := range q.columns {
			cells = append(cells, strings.Join(m.Field(name), ","))
		}
		return line(cells...)
	}
}

func timestampJSON(r *browse.Record) string {
	text, _ := json.Marshal(human.Timestamp(r.Timestamp.UnixMilli())) // it cannot fail
	return string(text)
}

// recordFields returns the JSON fields that `ottla produce --input records` turns into the same bytes.
func recordFields(r *kgo.Record) string {
	datum := func(data []byte) string {
		switch {
		case data == nil:
			return "null"
		case utf8.Valid(data):
			return payload.Quote(string(data))
		}
		return `{"hex":"` + hex.EncodeToString(data) + `"}`
	}
	var headers []string
	for _, h := range r.Headers {
		headers = append(headers, `{"key":`+payload.Quote(h.Key)+`,"value":`+datum(h.Value)+"}")
	}
	fields := `"key":` + datum(r.Key) + `,"value":` + datum(r.Value)
	if len(headers) > 0 {
		fields += `,"headers":[` + strings.Join(headers, ",") + "]"
	}
	return fields
}
