package restproxy

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/text/rawjson"
)

const (
	// fluentBitBytes is where the offsets end for Fluent Bit. It cannot read a response of more than 4,096 bytes with
	// the headers, and would send the records again. It never parses the offsets.
	fluentBitBytes = 1500
	// maxExplained is the number of failed records whose messages a response has in full.
	maxExplained = 1000
	// objectMemory is the memory for a record or header, with its part of the response.
	objectMemory = 256
	// maxReusedBytes is the largest body for which buffers are kept.
	maxReusedBytes = 4 << 20
)

// A v2Request is the body of POST /topics/T. Its arrays are indexed by decode.Part.
type v2Request struct {
	records []record // the keys and values are JSON until encode
	refs    [2]schemaRef
	schemas [2]*subjectSchema
	size    int   // of the body
	memory  int64 // that the request has been admitted with
}

// v2Buffers are passed from one request to the next. Clearing and collecting new ones would cost more than parsing.
type v2Buffers struct{ body, encoded []byte }

// fit prepares the buffers for another body of this size.
func (b *v2Buffers) fit(size int) {
	if size <= maxReusedBytes {
		b.body = slices.Grow(b.body, size+len("\r\n"))
		b.encoded = slices.Grow(b.encoded, size)
	}
}

// produceV2 responds with success only if the brokers have acknowledged every record. Both peers respond with 200 to
// most failed writes, and Grafana, Fluent Bit and Falcosidekick check only the status.
func produceV2(x *exchange) error {
	buffers, ok := x.proxy.buffers.Get().(*v2Buffers)
	if !ok {
		buffers = new(v2Buffers)
	}
	defer x.proxy.buffers.Put(buffers)
	x.ticket.Reuse(buffers.body)
	req, err := readV2(x)
	if err != nil {
		return err
	}
	buffers.fit(req.size)
	client, err := x.client()
	if err != nil {
		return err
	}
	ctx, cancel := x.deadline()
	defer cancel()
	if err := req.encode(ctx, x, buffers.encoded); err != nil {
		return err
	}
	w := write{client: client, topic: x.r.PathValue("topic"), records: req.records, random: randomIndex()}
	w.run(ctx, x.proxy.metrics)

	status, body := req.response(x.proxy.cfg.Dialect, strings.HasPrefix(x.r.UserAgent(), "Fluent-Bit"))
	if status == http.StatusOK && x.proxy.cfg.Dialect == Strimzi && x.r.URL.Query().Get("async") == "true" {
		return x.respond(http.StatusNoContent, nil) // Strimzi's status, but only after the acknowledgement
	}
	return x.respondBytes(status, body)
}

// parsingMemory estimates the memory for the records of a body, and returns an upper bound of their number.
func parsingMemory(body []byte) (memory int64, records int) {
	objects := min(bytes.Count(body, []byte("{")), maxRecords+maxHeaders)
	return 3*int64(len(body)) + int64(objects)*objectMemory, objects
}

func readV2(x *exchange) (*v2Request, error) {
	body, err := x.readBody()
	if err != nil {
		return nil, err
	}
	defaults := record{timestamp: time.Now().UnixMilli(), explicit: x.r.PathValue("partition") != ""}
	defaults.ignoresKey = x.proxy.cfg.Defaults.ignoreKeys
	if defaults.explicit {
		if defaults.partition, err = pathPartition(x.r); err != nil {
			return nil, err
		}
	}
	memory, count := parsingMemory(body)
	if err := x.ticket.Admit(x.r.Context(), memory); err != nil {
		return nil, err
	}
	req := &v2Request{records: make([]record, 0, min(count, 1024)), size: len(body), memory: memory}
	p := newParser(body, x.proxy.cfg.Dialect.invalidStatus())
	if len(body) > 0 {
		req.parse(p, defaults)
	}
	if len(req.records) == 0 {
		p.fail(p.invalidStatus, `the request has no records; send {"records":[{"value":...}]}`)
	}
	return req, p.err
}

func (req *v2Request) parse(p *parser, defaults record) {
	for name := range p.members() {
		switch name {
		case "records":
			for i := 0; p.next(i, '[', ']'); i++ {
				if len(req.records) == maxRecords {
					p.fail(http.StatusRequestEntityTooLarge, "the request has more than %d records; split it",
						maxRecords)
				}
				req.records = append(req.records, defaults)
				parseV2Record(p, &req.records[len(req.records)-1])
			}
		case "key_schema":
			req.refs[decode.KeyPart].text = p.schema(name)
		case "value_schema":
			req.refs[decode.ValuePart].text = p.schema(name)
		case "key_schema_id":
			req.refs[decode.KeyPart].id = int(p.integer(32))
		case "value_schema_id":
			req.refs[decode.ValuePart].id = int(p.integer(32))
		default:
			p.unknownField(name, `{"records":[{"value":...}]}`)
		}
	}
	if p.at < len(p.text) {
		p.expected("the end of the body")
	}
}

func parseV2Record(p *parser, r *record) {
	for name := range p.members() {
		switch name {
		case "key":
			r.key = p.value()
		case "value":
			r.value = p.value()
		case "partition":
			r.partition = int32(p.integer(32))
			r.explicit = true
		case "timestamp":
			if r.timestamp = p.integer(64); r.timestamp < 0 {
				p.expected("a timestamp in milliseconds since 1970")
			}
		case "headers":
			r.headers = p.headers()
		default:
			p.unknownField(name, "key, value, partition, timestamp or headers")
		}
	}
}

// resolveSchemas returns the format of the request, and sets its schemas if the format has any.
func (req *v2Request) resolveSchemas(ctx context.Context, x *exchange) (_ format, err error) {
	f, named := formatOfType(x.r.Header.Get("Content-Type"))
	if !named && req.refs != [2]schemaRef{} {
		return "", errorf(http.StatusUnsupportedMediaType,
			"the request has a schema, so its Content-Type must name the format, as %s does", formatAvro.mediaType())
	}
	if !named {
		return formatJSON, nil
	}
	if !f.hasSchema() {
		return f, nil
	}
	for part, ref := range req.refs {
		if ref == (schemaRef{}) {
			continue
		}
		ref.topic = x.r.PathValue("topic")
		ref.part = decode.Part(part)
		ref.format = f
		if ref.text != "" && ref.id != 0 {
			return "", errorf(http.StatusBadRequest, "set only one of %s_schema and %[1]s_schema_id", ref.part)
		}
		if req.schemas[part], err = x.schema(ctx, ref); err != nil {
			return "", err
		}
	}
	var largest int64
	for i := range req.records {
		largest = max(largest, encodingMemory(req.records[i].key), encodingMemory(req.records[i].value))
	}
	return f, x.ticket.Admit(ctx, req.memory+largest)
}

// encode replaces the JSON of all keys and values by their stored bytes.
func (req *v2Request) encode(ctx context.Context, x *exchange, buffer []byte) error {
	f, err := req.resolveSchemas(ctx, x)
	if err != nil {
		return err
	}
	badData := http.StatusBadRequest
	if x.proxy.cfg.Dialect == Strimzi {
		badData = http.StatusUnprocessableEntity
	}
	plain := encoder{sizeHint: req.size, free: buffer[:cap(buffer)]}
	needsSchema := f.hasSchema()
	var total int64
	for i := range req.records {
		for index, data := range [...]*[]byte{&req.records[i].key, &req.records[i].value} {
			part := decode.Part(index)
			switch {
			case *data == nil:
			case !needsSchema:
				*data, err = plain.encode(f, *data, part == decode.KeyPart)
			case req.schemas[part] != nil:
				*data, err = req.schemas[part].encode(x, *data)
			default:
				return errorf([...]int{codeNoKeySchema, codeNoValueSchema}[part],
					"records[%d] has a %s, so the request needs %[2]s_schema or %[2]s_schema_id", i, part)
			}
			if err != nil {
				return errorf(badData, "records[%d].%s: %.1000v; no record was written", i, part, err)
			}
			total += int64(len(*data))
		}
		if total > x.proxy.cfg.MaxRequestBytes { // a schema's defaults can make records much larger than their JSON
			return errorf(http.StatusRequestEntityTooLarge,
				"the encoded records are larger than %d bytes; split the request", x.proxy.cfg.MaxRequestBytes)
		}
	}
	return nil
}

// failure summarizes the errors, or returns nil. A 5xx takes precedence, since clients do not repeat a 4xx.
func (req *v2Request) failure() *Error {
	var worst *Error
	failed := 0
	for i := range req.records {
		if err := req.records[i].err; err != nil {
			failed++
			if worst == nil || err.status()/100 > worst.status()/100 {
				worst = err
			}
		}
	}
	if worst == nil || len(req.records) == 1 {
		return worst
	}
	return &Error{worst.Code, fmt.Sprintf("%d of %d records failed: %s", failed, len(req.records), worst.Message)}
}

func (req *v2Request) response(d Dialect, short bool) (status int, body []byte) {
	const resultBytes = 72
	status = http.StatusOK
	body = append(make([]byte, 0, resultBytes*(len(req.records)+1)), '{')
	if failure := req.failure(); failure != nil {
		status = failure.status()
		body = append(appendErrorMembers(body, failure.in(d), "message"), ',')
	}
	body = append(body, `"offsets":[`...)
	failed := 0
	for i := range req.records {
		if short && len(body) > fluentBitBytes {
			break
		}
		r := &req.records[i]
		body = decode.AppendSeparator(body, i)
		if r.err == nil {
			body = appendOffset(body, r, d)
			continue
		}
		failure := r.err.in(d)
		failed++
		if failed > maxExplained {
			failure = &Error{failure.Code, fmt.Sprintf("%.50s...", failure.Message)}
		}
		if d == Strimzi {
			body = appendErrorMembers(append(body, '{'), failure, "message")
		} else {
			body = appendErrorMembers(append(body, `{"partition":null,"offset":null,`...), failure, "error")
		}
		body = append(body, '}')
	}
	body = append(body, ']')
	if d == Confluent {
		body = appendSchemaID(append(body, `,"key_schema_id":`...), req.schemas[decode.KeyPart])
		body = appendSchemaID(append(body, `,"value_schema_id":`...), req.schemas[decode.ValuePart])
	}
	return status, append(body, '}')
}

func appendOffset(dst []byte, r *record, d Dialect) []byte {
	dst = strconv.AppendInt(append(dst, `{"partition":`...), int64(r.partition), 10)
	dst = strconv.AppendInt(append(dst, `,"offset":`...), r.offset, 10)
	if d == Confluent {
		dst = append(dst, `,"error_code":null,"error":null`...)
	}
	return append(dst, '}')
}

func appendErrorMembers(dst []byte, e *Error, messageName string) []byte {
	return rawjson.AppendString(fmt.Appendf(dst, `"error_code":%d,%q:`, e.Code, messageName), e.Message, rawjson.Go)
}

func appendSchemaID(dst []byte, s *subjectSchema) []byte {
	if s == nil {
		return append(dst, "null"...)
	}
	return strconv.AppendUint(dst, uint64(s.ID), 10)
}
