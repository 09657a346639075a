package opensearch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/change"
)

const maxIDBytes = 512

// opTruncate is the operation of an action that is not sent itself, but deletes the documents of its index.
const opTruncate = "truncate"

// action is one item of a bulk request.
type action struct {
	record   *connect.SinkRecord
	position int // of the record in its Put
	document document
	op       string // index, create, update, delete, or opTruncate
	version  int64  // external; -1 if there is none
	unique   bool   // no other record has this ID
	sweeps   bool   // it is a delete of a truncate event, which spares a higher version
	routing  string
	lines    []byte
	source   []byte // the document, within lines
	// unchanged are the fields of source that must get their stored values before it is sent.
	unchanged []string
	// patch is the updateDescription of MongoDB that makes source of the stored document.
	patch any
	// usesGTE lets the action replace a document that has its own version. After a reset of the offsets, the last record
	// of each key is then written again, while an earlier one, as of a task that has lost its partition, is not.
	usesGTE  bool
	conflict error // it has lost against a higher offset, and is not settled yet
	done     bool  // written or skipped
}

func (a *action) needsStored() bool { return a.unchanged != nil || a.patch != nil }

// document identifies a document. The ID is empty if the cluster assigns it.
type document struct{ index, id string }

// errNotObject is found before the request, but is a malformed document like those that the cluster finds.
type errNotObject struct{ value string }

func (e errNotObject) Error() string {
	return "the value has the type " + e.value +
		", but a document must be a JSON object; use a value.converter that parses it, such as JsonConverter, or the transform HoistField"
}

// topicSettings is the settings that depend on the topic.
type topicSettings struct {
	index        string
	id           string
	ignoreSchema bool
	dates        dateFields        // nil until the index's mapping has been read
	origins      map[string]origin // by Kafka topic, once checkOrigin has seen it
}

func (s *settings) forTopic(topic string) (t topicSettings, err error) {
	t.id = s.keyID
	// A data stream cannot replace a document, so with keys as IDs it would keep only the first record of each key.
	isLog := s.stream && !s.cfg.IsSet("key.ignore") && !s.cfg.IsSet("topic.key.ignore")
	if isLog || s.cfg.Bool("key.ignore") || slices.Contains(s.cfg.List("topic.key.ignore"), topic) {
		t.id = s.otherID
	}
	t.ignoreSchema = s.cfg.Bool("schema.ignore") || slices.Contains(s.cfg.List("topic.schema.ignore"), topic)
	t.index, err = s.target(topic)
	return t, err
}

// builder turns records into actions. It has no effects.
type builder struct {
	*settings
	encoder convert.JSONEncoder
	source  []byte // reused for each document
}

// build returns the action of an upsert, a delete or a truncation.
func (b *builder) build(r *connect.SinkRecord, e edit, t *topicSettings) (_ *action, err error) {
	a := &action{record: r, document: document{index: t.index}, op: "index", version: -1, unique: t.id == idOffset}
	var source []byte
	if e.op == change.Upsert {
		a.unchanged = e.unchanged
		if source, err = b.encode(r, e, t); err != nil {
			return nil, err
		}
	}
	// An update counts versions by itself, so a delete after it cannot use the offset either.
	if t.id == idKey && !b.stream && !b.upsert {
		if a.version, err = b.version(r, t); err != nil {
			return nil, err
		}
		a.usesGTE = b.versionHeader == ""
	}
	switch {
	case e.op == change.Truncate:
		a.op = opTruncate
		return a, nil
	case e.op == change.Delete:
		a.op = "delete"
	case e.op == change.Patch:
		a.patch = e.value
	case b.stream:
		a.op = "create"
	case b.upsert:
		a.op = "update"
	}
	if a.document.id, err = documentID(r, e.key, t); err != nil {
		return nil, err
	}
	if a.routing, err = b.routing(e.key, source); err != nil {
		return nil, err
	}
	a.setSource(source)
	return a, nil
}

// setSource writes the lines of the action, with a copy of its document. A delete has none.
func (a *action) setSource(source []byte) {
	dst := a.appendHeader(make([]byte, 0, len(source)+len(a.document.index)+len(a.document.id)+100))
	end := "\n"
	switch a.op {
	case "delete":
		a.lines = append(dst, "}}\n"...)
		return
	case "update":
		dst = append(dst, `,"retry_on_conflict":3}}`+"\n"+`{"doc_as_upsert":true,"doc":`...)
		end = "}\n"
	default:
		dst = append(dst, "}}\n"...)
	}
	a.lines = append(append(dst, source...), end...)
	a.source = a.lines[len(dst) : len(dst)+len(source)]
}

// appendHeader appends the first line without its closing braces.
func (a *action) appendHeader(dst []byte) []byte {
	dst = convert.AppendJSONString(append(append(append(dst, `{"`...), a.op...), `":{"_index":`...), a.document.index)
	if a.document.id != "" {
		dst = convert.AppendJSONString(append(dst, `,"_id":`...), a.document.id)
	}
	if a.routing != "" {
		dst = convert.AppendJSONString(append(dst, `,"routing":`...), a.routing)
	}
	if a.version >= 0 {
		dst = append(dst, `,"version_type":"external`...)
		if a.usesGTE {
			dst = append(dst, "_gte"...)
		}
		dst = strconv.AppendInt(append(dst, `","version":`...), a.version, 10)
	}
	return dst
}

func documentID(r *connect.SinkRecord, key any, t *topicSettings) (id string, err error) {
	switch t.id {
	case idKey:
		id, err = keyText(key)
	case idOffset:
		from := t.origins[r.Origin.Topic]
		name := r.Topic
		if from.Named {
			name = r.Origin.Topic
		}
		id = name + "+" + strconv.Itoa(int(r.Origin.Partition)) + "+" + strconv.FormatInt(r.Origin.Offset, 10)
		if from.Generation > 0 {
			id += "+" + strconv.FormatInt(from.Generation, 10)
		}
	}
	if len(id) > maxIDBytes {
		return "", fmt.Errorf("document ID too long: %d bytes, and the limit is %d", len(id), maxIDBytes)
	}
	return id, err
}

func keyText(key any) (string, error) {
	key = rowID(key)
	switch key.(type) {
	case string, int8, int16, int32, int64:
		if key != "" {
			return convert.ToString(key), nil
		}
	case nil:
	default:
		return "", fmt.Errorf(
			"the key has the type %s, but it must be a string or an integer (take one field with the transform "+
				"ExtractField$Key, or set key.ignore=true)", convert.Describe(key))
	}
	return "", errors.New("the key is null or empty (set one with the transform ValueToKey, or set key.ignore=true)")
}

func (b *builder) version(r *connect.SinkRecord, t *topicSettings) (int64, error) {
	if b.versionHeader == "" {
		return t.origins[r.Origin.Topic].Generation<<offsetBits + r.Origin.Offset, nil
	}
	for _, h := range slices.Backward(r.Headers) {
		if h.Name != b.versionHeader {
			continue
		}
		text := convert.ToString(h.Value)
		if data, ok := h.Value.([]byte); ok {
			text = string(data)
		}
		if n, err := strconv.ParseInt(text, 10, 64); err == nil && n >= 0 {
			return n, nil
		}
		break
	}
	return 0, fmt.Errorf("the header %s of external.version.header is missing or is not a non-negative integer",
		b.versionHeader)
}

func (b *builder) routing(key any, source []byte) (string, error) {
	if b.routeByKey {
		return keyText(key)
	}
	if b.routeByField == nil {
		return "", nil
	}
	if text, _ := b.routeByField.Text(source); text != "" {
		return text, nil
	}
	return "", errors.New("the value has no string or number at routing.type.record.value.path")
}

// encode returns the document, which is valid until the next call.
func (b *builder) encode(r *connect.SinkRecord, e edit, t *topicSettings) (_ []byte, err error) {
	schema := e.schema
	value := e.value
	if !t.ignoreSchema {
		m := mapper{compact: b.cfg.Bool("compact.map.entries")}
		if value, err = m.value(schema, value, place{dates: t.dates}); err != nil {
			return nil, err
		}
		schema = nil
	}
	if members, isObject := value.(connect.Map); isObject && t.id == idKey {
		value = withoutOwnID(members, e.key)
	}
	if b.upsert {
		value = withExactDecimals(value, e.schema != nil)
	}
	b.encoder.KeepNulls = true
	switch b.source, err = b.encoder.Append(b.source[:0], schema, value); {
	case err != nil:
		return nil, err
	case b.source[0] != '{':
		return nil, errNotObject{convert.Describe(value)}
	case b.stream && (b.timestampOrTime || len(b.timestampFrom) > 0):
		return b.withTimestamp(r, b.source)
	}
	return b.source, nil
}

// withTimestamp sets the field @timestamp of a JSON object.
func (b *builder) withTimestamp(r *connect.SinkRecord, source []byte) ([]byte, error) {
	out := append(make([]byte, 0, len(source)+40), '{')
	best := len(b.timestampFrom)
	var timestamp json.RawMessage
	decoder := json.NewDecoder(bytes.NewReader(source))
	for _, err := decoder.Token(); err == nil && decoder.More(); {
		token, err := decoder.Token()
		var value json.RawMessage
		if err := errors.Join(err, decoder.Decode(&value)); err != nil {
			return nil, err
		}
		name, _ := token.(string)
		if i := slices.Index(b.timestampFrom, name); i >= 0 && i < best && string(value) != "null" {
			best = i
			timestamp = value
		}
		if name != timestampField {
			out = append(append(append(convert.AppendJSONString(out, name), ':'), value...), ',')
		}
	}
	switch {
	case timestamp != nil:
	case !b.timestampOrTime:
		return nil, errors.New("the value has none of the fields in data.stream.timestamp.field")
	case r.Timestamp.IsZero():
		return nil, errors.New("the record has no timestamp, which a data stream requires")
	default:
		timestamp = strconv.AppendInt(nil, r.Timestamp.UnixMilli(), 10)
	}
	return append(append(append(out, `"@timestamp":`...), timestamp...), '}'), nil
}
