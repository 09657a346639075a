package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/dump"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/model"
)

// consumed is a record in the output of consume.
type consumed struct {
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Offset    int64           `json:"offset"`
	Timestamp human.Timestamp `json:"timestamp"`
	Key       datum           `json:"key"`
	Value     datum           `json:"value"`
	Headers   headerList      `json:"headers,omitempty"`
}

type consumedHeader struct {
	Key   string `json:"key"`
	Value datum  `json:"value"`
}

// headerList holds the headers of a record. Header keys need not be unique.
type headerList []consumedHeader

func (l headerList) String() string {
	words := make([]string, len(l))
	for i, h := range l {
		words[i] = h.Key + "=" + h.Value.String()
	}
	return strings.Join(words, ",")
}

func (l headerList) Fields() any {
	byName := make(map[string]string, len(l))
	for _, h := range l {
		byName[h.Key] = h.Value.String()
	}
	return byName
}

// recordPrinter prints records as they arrive.
type recordPrinter struct {
	*consumeFlags
	topic       string
	key, value  coding
	coordinator bool // decode the records of a coordinator's internal topic
	out         *bufio.Writer
	errs        io.Writer
	line        []byte
	bad         int64 // records that could not be decoded
	hint        bool  // suggest --value-as registry at the first value that has its header
}

func newRecordPrinter(h Host, topic string, f *consumeFlags) (*recordPrinter, error) {
	if err := f.form.Check(reflect.TypeFor[consumed]()); err != nil {
		return nil, err
	}
	key, err := h.coding("key-as", f.keyAs, f.registry)
	if err != nil {
		return nil, err
	}
	value, err := h.coding("value-as", f.valueAs, f.registry)
	if err != nil {
		return nil, err
	}
	words := model.InternalTopic(topic) && f.keyAs == "" && f.valueAs == ""
	hint := f.valueAs == "" && !strings.HasPrefix(topic, "__") && h.Services != nil && output.IsTerminal(h.Out)
	return &recordPrinter{f, topic, key, value, words, bufio.NewWriterSize(h.Out, 64<<10), h.Err, nil, 0, hint}, nil
}

// all prints records until every partition has reached the end of its span, or until the record
// limit is reached.
func (p *recordPrinter) all(ctx context.Context, client *kgo.Client, most int, spans map[int32]span) error {
	left := make(map[int32]int64) // the next offset of each partition that has not reached its end
	for i, s := range spans {
		if s.begin < s.end {
			left[i] = s.begin
		}
	}
	for n := 0; len(left) > 0; {
		fetches, stalled := pollOrStall(ctx, client)
		if ctx.Err() != nil {
			return nil
		}
		if stalled {
			if err := p.checkStalls(ctx, client, left, spans); err != nil {
				return err
			}
		}
		for _, e := range fetches.Errors() {
			return admin.TopicError(fmt.Sprintf("%s, partition %d", e.Topic, e.Partition), e.Err)
		}
		for r := range fetches.RecordsAll() {
			end := spans[r.Partition].end
			if r.Offset >= end-1 { // compaction may have removed the last offset itself
				delete(left, r.Partition)
			} else {
				left[r.Partition] = r.Offset + 1
			}
			if r.Attrs.IsControl() || r.Offset >= end {
				continue
			}
			if err := p.print(r); err != nil {
				return err
			}
			if n++; n == most {
				return nil
			}
		}
		if err := p.out.Flush(); err != nil {
			return err
		}
	}
	return nil
}

// left returns an error if any records were skipped because they could not be decoded.
func (p *recordPrinter) left() error {
	if p.bad == 0 {
		return nil
	}
	return fmt.Errorf("%s could not be decoded", human.Count(p.bad, "record", "records"))
}

func (p *recordPrinter) print(r *kgo.Record) error {
	item := consumed{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: human.Timestamp(r.Timestamp.UnixMilli())}
	if err := p.decode(&item, r); err != nil {
		p.bad++
		_, err = fmt.Fprintf(p.errs, "ottla: partition %d, offset %d: %v\n", r.Partition, r.Offset, err)
		return err
	}
	if p.hint && hasSchemaID(r.Value) {
		p.hint = false
		fmt.Fprintln(p.errs, "ottla: the values seem to start with a schema ID; add --value-as registry to decode them")
	}
	for _, h := range r.Headers {
		item.Headers = append(item.Headers, consumedHeader{h.Key, datum{text: h.Value}})
	}
	p.line = p.line[:0]
	switch p.form.String() {
	case "text":
		if p.coordinator {
			p.line = append(append(p.line, item.Key.text...), ": "...)
			if item.Value.text == nil {
				item.Value.text = []byte("deleted")
			}
		}
		p.line = append(append(p.line, item.Value.text...), '\n')
	case "wide":
		p.line = fmt.Appendf(p.line, "%d\t%d\t%s\t%s\t%s\t%s\n", r.Partition, r.Offset, item.Timestamp,
			human.OrDash(output.Escape(item.Key.String())), human.OrDash(output.Escape(item.Value.String())), human.OrDash(output.Escape(item.Headers.String())))
	default:
		var err error
		if p.line, err = p.form.Append(p.line, reflect.ValueOf(item)); err != nil {
			return err
		}
	}
	_, err := p.out.Write(p.line)
	return err
}

// hasSchemaID reports whether data starts like the wire format of a schema registry: a zero byte and
// a plausible ID of four bytes.
func hasSchemaID(data []byte) bool {
	return len(data) >= 5 && data[0] == 0 && data[1] == 0 && data[2]|data[3]|data[4] != 0
}

// decode sets the key and value of item to their printable forms.
func (p *recordPrinter) decode(item *consumed, r *kgo.Record) (err error) {
	if p.coordinator {
		if row, ok := dump.DecodeCoordinatorRecord(p.topic, r.Key, r.Value); ok {
			item.Key.text = []byte(row.Type + " " + row.Key)
			if row.Value != nil {
				item.Value.text = []byte(*row.Value)
			}
			return nil
		}
	}
	if item.Key, err = p.key.read(r.Key); err != nil {
		return fmt.Errorf("invalid key: %w", err)
	}
	if item.Value, err = p.value.read(r.Value); err != nil {
		return fmt.Errorf("invalid value: %w", err)
	}
	return nil
}
