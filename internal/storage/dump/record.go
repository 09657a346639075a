package dump

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/text/human"
)

// This file prints single records for `ottla dump`. Control records and metadata records have known schemas, so they
// are decoded into their fields, and a failure to decode them is corruption. Users' keys and values can be any bytes,
// so they are quoted or encoded. A value with a newline or an escape sequence would otherwise break the format of one
// record per line, or control the operator's terminal.

// record decodes one record according to the kind of log, and prints it if show is set.
func (p *logPrinter) record(h batch.Batch, r *batch.Record, show bool) error {
	switch {
	case h.Control():
		return p.control(r, show)
	case p.kind == metadataLog:
		return p.metadata(r, show)
	case p.kind == raftLog:
		return p.raftEntry(h, r, show)
	case !show:
		return nil
	case p.topic != "":
		if row, ok := p.coordinator(r); ok {
			return p.emit(2, "coordinator", row)
		}
	}
	return p.emit(2, "record", p.newRecordRow(r))
}

// recordRow is a regular record, with its key, value and headers in the requested encoding.
type recordRow struct {
	Offset    int64       `json:"offset"`
	Timestamp int64       `json:"timestamp"`
	Key       content     `json:"key"`
	Value     content     `json:"value"`
	Headers   []headerRow `json:"headers,omitempty"`
}

type headerRow struct {
	Key   string  `json:"key"`
	Value content `json:"value"`
}

func (p *logPrinter) newRecordRow(r *batch.Record) recordRow {
	row := recordRow{
		int64(r.Offset), r.Timestamp, content{r.Key, p.opts.Encoding}, content{r.Value, p.opts.Encoding}, nil,
	}
	for _, h := range r.Headers {
		row.Headers = append(row.Headers, headerRow{h.Key, content{h.Value, p.opts.Encoding}})
	}
	return row
}

func (r recordRow) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d %s %s = %s", r.Offset, human.Time(r.Timestamp), r.Key.text(), r.Value.text())
	for _, h := range r.Headers {
		fmt.Fprintf(&b, " [%s = %s]", quoteIfNeeded(h.Key), h.Value.text())
	}
	return b.String()
}

// content is a key or value, together with its output encoding.
type content struct {
	b      []byte // nil for a null key or value
	format string
}

// text formats the content as null, hexadecimal digits, compact JSON, or a Go string literal with
// unprintable characters escaped.
func (c content) text() string {
	switch {
	case c.b == nil:
		return "null"
	case c.format == "hex":
		return hex.EncodeToString(c.b)
	case c.format == "json":
		if compact, ok := c.compact(); ok {
			return compact
		}
	}
	// Backquotes keep text such as JSON readable, because its quotation marks need no escapes.
	if s := string(c.b); strings.Contains(s, `"`) && strconv.CanBackquote(s) {
		return "`" + s + "`"
	}
	return strconv.Quote(string(c.b))
}

// MarshalJSON implements json.Marshaler, with the same encodings as text. Bytes that are not valid
// UTF-8 are encoded as an object {"hex": …}.
func (c content) MarshalJSON() ([]byte, error) {
	switch {
	case c.b == nil:
		return []byte("null"), nil
	case c.format == "hex":
		return json.Marshal(hex.EncodeToString(c.b))
	case c.format == "json":
		if compact, ok := c.compact(); ok {
			return []byte(compact), nil
		}
	}
	if !utf8.Valid(c.b) {
		return json.Marshal(map[string]string{"hex": hex.EncodeToString(c.b)})
	}
	return json.Marshal(string(c.b))
}

// compact returns the content as single-line JSON, or false if it is not valid JSON.
func (c content) compact() (string, bool) {
	var b bytes.Buffer
	if json.Compact(&b, c.b) != nil {
		return "", false
	}
	return b.String(), true
}

// quoteIfNeeded quotes s if it is empty or contains a separator or an unprintable character.
func quoteIfNeeded(s string) string {
	odd := func(r rune) bool {
		return !unicode.IsPrint(r) || strings.ContainsRune(` "=[]`, r) || r == utf8.RuneError
	}
	if s == "" || strings.ContainsFunc(s, odd) {
		return strconv.Quote(s)
	}
	return s
}

// metadataRow is a record of the metadata log.
type metadataRow struct {
	Offset  int64           `json:"offset"`
	Record  json.RawMessage `json:"record"`
	decoded string
}

func (r metadataRow) text() string { return fmt.Sprintf("%d %s", r.Offset, r.decoded) }

// metadata decodes a record of the metadata log, and prints it if show is set.
func (p *logPrinter) metadata(r *batch.Record, show bool) error {
	p.footer = false // a snapshot's footer must be its last record
	m, version, err := record.DecodeFramed(r.Value)
	if err != nil {
		return &format.CorruptionError{
			Pos:    p.pos,
			Offset: r.Offset,
			What:   err.Error(),
			Means:  "a node of this Ottla version stops at this record; if a newer version wrote it, dump it with that version",
		}
	}
	if !show {
		return nil
	}
	hideStandby(m)
	return p.emit(2, "metadata", metadataRow{int64(r.Offset), record.AppendJSON(nil, m, version), m.String()})
}

// hideStandby masks the value of a config record that defines a standby cluster (docs/formats/standby.md), because the
// value contains the passwords for the source cluster.
func hideStandby(m record.Metadata) {
	c, ok := m.(*record.ConfigRecord)
	if !ok || c.Value == nil {
		return
	}
	if pseudotopic.Classify(c.ResourceName) == pseudotopic.Standby && strings.HasPrefix(c.Name, "ottla.standby") {
		c.Value = new(fmt.Sprintf("(%d bytes hidden)", len(*c.Value)))
	}
}

// controlRow is a control record.
type controlRow struct {
	Offset int64  `json:"offset"`
	Type   string `json:"type"`
	Text   string `json:"text,omitempty"`
}

func (r controlRow) text() string {
	return strings.TrimSpace(fmt.Sprintf("%d %s %s", r.Offset, r.Type, r.Text))
}

// control decodes a control record, such as a transaction marker, and prints it if show is set.
func (p *logPrinter) control(r *batch.Record, show bool) error {
	kind, err := batch.ParseControlKey(r.Key)
	var decoded string
	if err == nil {
		decoded, err = formatControlValue(kind, r.Value)
	}
	if err != nil {
		return &format.CorruptionError{
			Pos:    p.pos,
			Offset: r.Offset,
			What:   fmt.Sprintf("control record: %v", err),
			Means:  "reading the log fails at this record",
		}
	}
	// finish checks that a metadata snapshot starts with a header and ends with a footer.
	p.header = p.header || p.seen == 1 && kind == batch.SnapshotHeader
	p.footer = kind == batch.SnapshotFooter
	if !show {
		return nil
	}
	return p.emit(2, "control", controlRow{int64(r.Offset), kind.String(), decoded})
}

// formatControlValue decodes the value of a control record. It returns "" for an unknown control
// type, which consumers skip.
func formatControlValue(kind batch.ControlType, value []byte) (string, error) {
	var m interface {
		Read([]byte, int16) error
		String() string
	}
	switch kind {
	case batch.Abort, batch.Commit:
		epoch, err := batch.ParseEndTxnValue(value)
		return fmt.Sprintf("coordinatorEpoch=%d", epoch), err
	case batch.LeaderChange:
		m = record.NewLeaderChangeMessage()
	case batch.SnapshotHeader:
		m = record.NewSnapshotHeaderRecord()
	case batch.SnapshotFooter:
		m = record.NewSnapshotFooterRecord()
	case batch.KRaftVersion:
		m = record.NewKRaftVersionRecord()
	case batch.KRaftVoters:
		m = record.NewVotersRecord()
	default:
		return "", nil
	}
	if len(value) < 2 {
		return "", fmt.Errorf("the value is too short to contain a version: %d bytes", len(value))
	}
	version := int16(uint16(value[0])<<8 | uint16(value[1]))
	if err := m.Read(value, version); err != nil {
		return "", err
	}
	_, fields, _ := strings.Cut(m.String(), " ")
	return fields, nil
}
