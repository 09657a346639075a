package recordcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// envelope is a record in the JSON format of `ottla consume -o json`, or of `kcat -J`, which uses
// the field names payload and ts. A missing field is nil, which distinguishes it from a JSON null.
type envelope struct {
	Timestamp, TS       json.RawMessage
	Key, Value, Payload json.RawMessage
	Headers             json.RawMessage

	// Topic and Partition count only with KeepPartition; see savedRecord.
	Topic, Partition json.RawMessage
	KeepPartition    bool `json:"keep_partition"`
}

// records returns an input that parses each JSON value as an envelope.
func records(in *textfile.Values) input {
	return func() (*kgo.Record, fieldSource, error) {
		text, err := in.Next()
		if err != nil {
			return nil, nil, err
		}
		e, ok := scanEnvelope(text)
		if !ok && text[0] == '{' {
			e = envelope{}
			if err := json.Unmarshal(text, &e); err != nil {
				return nil, nil, err
			}
		}
		r, err := e.record()
		return r, &jsonFields{text: text}, err
	}
}

// scanEnvelope reads the output of consume at a fraction of the cost of json.Unmarshal, to which it leaves all else.
func scanEnvelope(text []byte) (e envelope, ok bool) {
	it := rawjson.Members(rawjson.View(text), false)
	for it.Next() {
		raw := it.Raw()
		switch it.Name() {
		case "timestamp":
			e.Timestamp = []byte(raw)
		case "key":
			e.Key = []byte(raw)
		case "value":
			e.Value = []byte(raw)
		case "headers":
			e.Headers = []byte(raw)
		case "topic", "partition", "offset":
		default:
			return e, false
		}
	}
	return e, it.Valid()
}

func (e *envelope) record() (r *kgo.Record, err error) {
	if e.Value == nil {
		e.Value = e.Payload
	}
	if e.Timestamp == nil {
		e.Timestamp = e.TS
	}
	switch {
	case e.Key == nil && e.Value == nil:
		return nil, errors.New(
			"missing key and value: expected the output of `ottla consume -o json`; use --input json to send arbitrary JSON as values")
	case e.Value == nil:
		return nil, errors.New(`the record has a key but no "value" or "payload"; a tombstone needs "value": null`)
	}
	r = new(kgo.Record)
	if e.KeepPartition {
		r.Partition = anyPartition // stays if the field is null
		err := errors.Join(json.Unmarshal(e.Topic, &r.Topic), json.Unmarshal(e.Partition, &r.Partition))
		if err != nil || r.Partition < 0 {
			return nil, errors.New(`"keep_partition" needs the name of a "topic" and the number of a "partition"`)
		}
	}
	if r.Timestamp, err = recordTime(e.Timestamp); err != nil {
		return nil, fmt.Errorf("invalid timestamp: %w", err)
	}
	if r.Key, err = parseDatum(e.Key); err != nil {
		return nil, fmt.Errorf("invalid key: %w", err)
	}
	if r.Value, err = parseDatum(e.Value); err != nil {
		return nil, fmt.Errorf("invalid value: %w", err)
	}
	if r.Headers, err = recordHeaders(e.Headers); err != nil {
		return nil, fmt.Errorf("invalid headers: %w", err)
	}
	return r, nil
}

// recordTime parses a timestamp in RFC 3339 format or in Unix milliseconds. If it returns the zero
// time, the producer sets the record's timestamp.
func recordTime(raw json.RawMessage) (t time.Time, err error) {
	if raw == nil || string(raw) == strconv.Quote(human.Time(-1)) {
		return t, nil
	}
	var millis int64
	if raw[0] == '"' {
		err = t.UnmarshalJSON(raw)
	} else if json.Unmarshal(raw, &millis) != nil {
		err = json.Unmarshal(raw, &t)
	} else if millis > 0 { // kcat prints -1 or 0 for a missing timestamp
		t = time.UnixMilli(millis)
	}
	return t, err
}

// recordHeaders parses record headers in the form [{"key": k, "value": v}, …], or in kcat's forms
// [k, v, …] and {k: v, …}.
func recordHeaders(raw json.RawMessage) (headers []kgo.RecordHeader, err error) {
	if raw == nil || string(raw) == "null" {
		return nil, nil
	}
	errForm := errors.New(`expected [{"key": …, "value": …}, …], [key, value, …] or {key: value, …}`)
	dec := json.NewDecoder(bytes.NewReader(raw))
	if _, err := dec.Token(); err != nil || raw[0] != '[' && raw[0] != '{' {
		return nil, errForm
	}
	for dec.More() {
		var h struct {
			Key   *string
			Value json.RawMessage
		}
		if bytes.HasPrefix(raw, []byte("[{")) {
			err = dec.Decode(&h)
		} else if token, _ := dec.Token(); token != nil {
			if key, ok := token.(string); ok {
				h.Key = &key
				err = dec.Decode(&h.Value)
			}
		}
		if err != nil || h.Key == nil {
			return nil, errForm
		}
		value, err := parseDatum(h.Value)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", *h.Key, err)
		}
		headers = append(headers, kgo.RecordHeader{Key: *h.Key, Value: value})
	}
	return headers, nil
}
