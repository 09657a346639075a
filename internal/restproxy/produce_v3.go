package restproxy

import (
	"context"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/decode"
)

// A v3Result is the response to a record that has been written.
type v3Result struct {
	Code      int         `json:"error_code"`
	Cluster   string      `json:"cluster_id"`
	Topic     string      `json:"topic_name"`
	Partition int32       `json:"partition_id"`
	Offset    int64       `json:"offset"`
	Timestamp time.Time   `json:"timestamp"`
	Key       *v3DataInfo `json:"key,omitempty"`
	Value     *v3DataInfo `json:"value,omitempty"`
}

type v3DataInfo struct {
	Type    string `json:"type,omitempty"`
	Subject string `json:"subject,omitempty"`
	ID      uint32 `json:"schema_id,omitempty"`
	Version int    `json:"schema_version,omitempty"`
	Size    int    `json:"size"` // -1 for null
}

// v3Data is the key or value in a request.
type v3Data struct {
	schemaRef
	raw []byte
}

// encodeV3 converts one object of a stream to a record, and describes its key and value in result.
func encodeV3(x *exchange, text []byte, result *v3Result) (r record, err error) {
	ctx, cancel := x.deadline()
	defer cancel()
	memory, _ := parsingMemory(text)
	if err := x.ticket.Admit(ctx, memory); err != nil {
		return r, err
	}
	r.timestamp = time.Now().UnixMilli()
	r.ignoresKey = x.proxy.cfg.Defaults.ignoreKeys
	var key, value *v3Data
	p := newParser(text, http.StatusBadRequest)
	for name := range p.members() {
		switch name {
		case "partition_id":
			r.partition = int32(p.integer(32))
			r.explicit = true
		case "headers":
			r.headers = p.headers()
		case "timestamp":
			r.timestamp = parseV3Time(p)
		case "key":
			key = parseV3Data(p, decode.KeyPart)
		case "value":
			value = parseV3Data(p, decode.ValuePart)
		default:
			p.unknownField(name, "key, value, partition_id, timestamp or headers")
		}
	}
	if p.err != nil {
		return r, p.err
	}
	if r.key, result.Key, err = key.encode(ctx, x, memory); err != nil {
		return r, err
	}
	r.value, result.Value, err = value.encode(ctx, x, memory)
	return r, err
}

func parseV3Time(p *parser) (millis int64) {
	const year10000 = 253402300800 // in seconds; RFC 3339 ends there
	text := strings.Trim(string(p.value()), `"`)
	if t, err := time.Parse(time.RFC3339, text); err == nil && t.Unix() >= 0 && t.Unix() < year10000 {
		return t.UnixMilli()
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds <= year10000-1 {
		return int64(math.Round(seconds * 1000))
	}
	p.expected("a timestamp such as 2026-01-02T03:04:05Z, or seconds since 1970,")
	return 0
}

func parseV3Data(p *parser, part decode.Part) *v3Data {
	d := &v3Data{schemaRef: schemaRef{part: part}}
	selectors := 0
	for name := range p.members() {
		// The schema cache keeps the cloned strings.
		switch name {
		case "type":
			typeName := strings.Clone(p.string())
			if strings.EqualFold(typeName, "STRING") {
				typeName = string(formatText)
			}
			var ok bool
			if d.format, ok = parseFormat(typeName); !ok {
				p.expected("the type BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA")
			}
		case "subject":
			d.subject = strings.Clone(p.string())
		case "subject_name_strategy":
			d.strategy = strings.Clone(p.string())
		case "schema":
			d.text = p.schema(name)
			selectors++
		case "schema_id":
			d.id = p.positive()
			selectors++
		case "schema_version":
			d.version = p.positive()
			selectors++
		case "data":
			d.raw = p.value()
		default:
			p.unknownField(name, `a key or value such as {"type":"JSON","data":...}`)
		}
	}
	switch {
	case selectors > 1:
		p.fail(http.StatusBadRequest, "%s: set only one of schema, schema_id and schema_version", part)
	case d.subject != "" && d.strategy != "":
		p.fail(http.StatusBadRequest, "%s: set only one of subject and subject_name_strategy", part)
	case d.text != "" && d.format == "", d.isPlain() && (selectors > 0 || d.subject != "" || d.strategy != ""):
		p.fail(http.StatusBadRequest, "%s: a schema needs the type AVRO, PROTOBUF or JSONSCHEMA", part)
	}
	return d
}

func (d *v3Data) isPlain() bool { return d.format != "" && !d.format.hasSchema() }

// encode returns nothing if d is nil. memory is what the record has been admitted with.
func (d *v3Data) encode(ctx context.Context, x *exchange, memory int64) (data []byte, info *v3DataInfo, err error) {
	if d == nil {
		return nil, nil, nil
	}
	info = &v3DataInfo{Size: -1}
	f := d.format
	if d.isPlain() || d.raw == nil {
		data, err = new(encoder).encode(f, d.raw, d.part == decode.KeyPart)
	} else {
		d.topic = x.r.PathValue("topic")
		var s *subjectSchema
		if s, err = x.schema(ctx, d.schemaRef); err != nil {
			return nil, nil, err
		}
		if err := x.ticket.Admit(ctx, memory+encodingMemory(d.raw)); err != nil {
			return nil, nil, err
		}
		f = s.format()
		info = &v3DataInfo{Subject: s.subject, ID: s.ID, Version: s.Version}
		data, err = s.encode(x, d.raw)
	}
	if err != nil {
		return nil, nil, errorf(http.StatusBadRequest, "%s: %.1000v", d.part, err)
	}
	info.Type = strings.ToUpper(string(f))
	if f == formatText {
		info.Type = "STRING"
	}
	if data != nil {
		info.Size = len(data)
	}
	return data, info, nil
}
