package recordcmd

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/dump"
	"ottla.dev/ottla/internal/text/human"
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

// savedRecord is a record in the file of a standby's --save. KeepPartition tells produce to return it to its partition,
// whereas produce partitions the output of consume by key.
type savedRecord struct {
	consumed
	KeepPartition bool `json:"keep_partition"`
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

func (l headerList) Fields(string) any {
	byName := make(map[string]string, len(l))
	for _, h := range l {
		byName[h.Key] = h.Value.String()
	}
	return byName
}

// recordPrinter prints records as they arrive.
type recordPrinter struct {
	*consumeFlags
	key, value coding
	filter     *consumeFilter // nil without --where
	out        *bufio.Writer
	errs       io.Writer
	line       []byte
	bad        int64 // records that could not be decoded
	whyBad     error // the error of the latest
	printed    int64
	missing    [][]string // fields of the layout that no record has had
	hint       bool       // suggest --value-as registry at the first value that has its header
	saves      bool       // print each record as a savedRecord
}

func newRecordPrinter(h command.Host, topic string, f *consumeFlags) (*recordPrinter, error) {
	if err := f.form.Check(reflect.TypeFor[consumed]()); err != nil {
		return nil, err
	}
	key, err := newCoding(h, "key-as", f.keyAs, f.registry)
	if err != nil {
		return nil, err
	}
	value, err := newCoding(h, "value-as", f.valueAs, f.registry)
	if err != nil {
		return nil, err
	}
	hint := f.valueAs == "" && !strings.HasPrefix(topic, "__") && h.Services != nil && output.IsTerminal(h.Out)
	return &recordPrinter{
		consumeFlags: f,
		key:          key,
		value:        value,
		out:          bufio.NewWriterSize(h.Out, 64<<10),
		errs:         h.Err,
		missing:      f.form.NestedFields(),
		hint:         hint,
	}, nil
}

// isCoordinator reports whether the records of a topic are decoded as those of a coordinator.
func (p *recordPrinter) isCoordinator(topic string) bool {
	return model.InternalTopic(topic) && p.keyAs == "" && p.valueAs == ""
}

// finish flushes the output and reports missing fields. It returns an error if any records were
// skipped because they could not be decoded.
func (p *recordPrinter) finish() error {
	if err := p.out.Flush(); err != nil {
		return err
	}
	p.warnMissing()
	err := p.filter.finish()
	if p.bad > 0 {
		err = errors.Join(err, fmt.Errorf("%s could not be decoded", human.Count(p.bad, "record", "records")))
	}
	return err
}

// warnMissing warns, once, of the layout's fields that none of the records so far had.
func (p *recordPrinter) warnMissing() {
	if p.printed == 0 {
		return
	}
	for _, path := range p.missing {
		command.Warning(p.errs, "no record has the field {%s} (%s read); `-o json` shows the fields",
			strings.Join(path, "."), human.Count(p.printed, "record", "records"))
	}
	p.missing = nil
}

func (p *recordPrinter) print(r *kgo.Record) error {
	item := consumed{
		Topic:     r.Topic,
		Partition: r.Partition,
		Offset:    r.Offset,
		Timestamp: human.Timestamp(r.Timestamp.UnixMilli()),
	}
	if err := p.decode(&item, r); err != nil {
		if p.group != "" && isOutage(err) {
			return stoppedByOutage(r, err)
		}
		p.bad++
		p.whyBad = err
		_, err = fmt.Fprintf(p.errs, "ottla: partition %d, offset %d: %v\n", r.Partition, r.Offset, err)
		return err
	}
	if selected, err := p.filter.selects(r, &item); !selected {
		return err
	}
	if p.hint && hasSchemaID(r) {
		p.hint = false
		fmt.Fprintln(p.errs, "ottla: the values seem to have a schema ID; add --value-as registry to decode them")
	}
	for _, h := range r.Headers {
		item.Headers = append(item.Headers, consumedHeader{h.Key, datum{text: h.Value}})
	}
	p.line = p.line[:0]
	p.printed++
	switch form := p.form.String(); {
	case form == "json" && !p.saves:
		p.line = append(item.appendJSON(p.line), '\n')
	case form == "text":
		if p.isCoordinator(r.Topic) {
			p.line = append(append(p.line, item.Key.text...), ": "...)
			if item.Value.text == nil {
				item.Value.text = []byte("deleted")
			}
		}
		p.line = append(append(p.line, item.Value.text...), '\n')
	case form == "wide":
		p.line = fmt.Appendf(p.line, "%d\t%d\t%s\t%s\t%s\t%s\n", r.Partition, r.Offset, item.Timestamp,
			human.OrDash(output.Escape(item.Key.String())),
			human.OrDash(output.Escape(item.Value.String())),
			human.OrDash(output.Escape(item.Headers.String())))
	default:
		if len(p.missing) > 0 {
			p.missing = output.Missing(p.missing, reflect.ValueOf(item))
		}
		printed := reflect.ValueOf(item)
		if p.saves {
			printed = reflect.ValueOf(savedRecord{consumed: item, KeepPartition: true})
		}
		var err error
		if p.line, err = p.form.Append(p.line, printed); err != nil {
			return err
		}
	}
	_, err := p.out.Write(p.line)
	return err
}

// hasSchemaID reports whether a value seems to come from a schema registry's serializer. That writes a header, or a
// prefix: a zero byte and a plausible ID of four bytes, or a one and a GUID.
func hasSchemaID(r *kgo.Record) bool {
	const (
		idPrefixSize   = 5
		guidPrefixSize = 17
	)
	data := r.Value
	hasHeader := slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == "__value_schema_id" })
	hasID := len(data) >= idPrefixSize && data[0] == 0 && data[1] == 0 && data[2]|data[3]|data[4] != 0
	hasGUID := len(data) >= guidPrefixSize && data[0] == 1
	return hasID || hasGUID || hasHeader && data != nil && !json.Valid(data)
}

// decode sets the key and value of item to their printable forms.
func (p *recordPrinter) decode(item *consumed, r *kgo.Record) (err error) {
	if p.isCoordinator(r.Topic) {
		if row, ok := dump.DecodeCoordinatorRecord(r.Topic, r.Key, r.Value); ok {
			item.Key.text = []byte(row.Type + " " + row.Key)
			if row.Value != nil {
				item.Value.text = []byte(*row.Value)
			}
			return nil
		}
	}
	if item.Key, err = p.key.read(r, r.Key); err != nil {
		return fmt.Errorf("invalid key: %w", err)
	}
	if item.Value, err = p.value.read(r, r.Value); err != nil {
		return fmt.Errorf("invalid value: %w", err)
	}
	return nil
}
