package webhook

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/jsonpointer"
)

// decoder turns a request into records. It has no effects, and its errors are sent to the client.
type decoder struct {
	topic, format string
	split         bool
	maxRecords    int
	keyHeader     string
	keyField      jsonpointer.Pointer
	keyRequired   bool
	headers       []string
	text, bytes   *connect.Schema
}

func newDecoder(c connect.Config) decoder {
	d := decoder{
		topic:      c.String("topic"),
		format:     c.String("value.format"),
		split:      c.Bool("split.array"),
		maxRecords: int(c.Int("max.records.per.request")),
		keyHeader:  c.String("key.header"),
		keyField:   jsonpointer.Parse(c.String("key.field")),
		headers:    c.List("headers.include"),
		text:       &connect.Schema{Type: connect.TypeString, Optional: true},
		bytes:      &connect.Schema{Type: connect.TypeBytes, Optional: true},
	}
	d.keyRequired = c.Bool("key.required") && (d.keyHeader != "" || d.keyField != nil)
	return d
}

// records returns all of a request's records, or none.
func (d decoder) records(h http.Header, body []byte) ([]connect.Record, error) {
	parts, err := d.parts(body)
	if err != nil {
		return nil, err
	}
	var headers []connect.Header
	for _, name := range d.headers {
		for _, value := range h.Values(name) {
			headers = append(headers, connect.Header{Name: name, Schema: d.text, Value: value})
		}
	}
	records := make([]connect.Record, len(parts))
	for i, part := range parts {
		records[i] = connect.Record{Topic: d.topic, Headers: headers[:len(headers):len(headers)]}
		if err := d.fill(&records[i], h, part); err != nil {
			return nil, inElement(i, len(parts), err)
		}
	}
	return records, nil
}

func inElement(i, n int, err error) error {
	if n == 1 {
		return err
	}
	return fmt.Errorf("element %d: %w", i, err)
}

func (d decoder) parts(body []byte) (parts []json.RawMessage, _ error) {
	if !d.split {
		return []json.RawMessage{body}, nil
	}
	if !json.Valid(body) {
		return nil, errors.New("the body is not valid JSON")
	}
	if bytes.TrimSpace(body)[0] != '[' {
		return []json.RawMessage{body}, nil
	}
	elements := json.NewDecoder(bytes.NewReader(body))
	_, err := elements.Token()
	for err == nil && elements.More() {
		if len(parts) == d.maxRecords {
			return nil, fmt.Errorf("the array has more than %d elements (max.records.per.request)", d.maxRecords)
		}
		parts = append(parts, nil)
		err = elements.Decode(&parts[len(parts)-1])
	}
	return parts, err
}

func (d decoder) fill(r *connect.Record, h http.Header, part []byte) (err error) {
	switch {
	case d.format == "bytes":
		r.ValueSchema = d.bytes
		r.Value = part
	case !utf8.Valid(part):
		return errors.New("the body is not valid UTF-8")
	case d.format == "string":
		r.ValueSchema = d.text
		r.Value = string(part)
	default:
		if r.Value, err = convert.ParseJSON(part); err != nil {
			if strings.HasPrefix(h.Get("Content-Type"), "application/x-www-form-urlencoded") {
				return fmt.Errorf("%w; forms are not supported, so set the sender's content type to application/json",
					err)
			}
			return err
		}
		if r.Value == nil {
			return errors.New("the value is null, which would be a tombstone")
		}
	}
	key := h.Get(d.keyHeader)
	if d.keyField != nil {
		key, _ = d.keyField.Text(part)
	}
	switch {
	case key != "":
		r.KeySchema = d.text
		r.Key = key
	case d.keyRequired && d.keyField != nil:
		return errors.New("the key is missing: there is no string or number at key.field")
	case d.keyRequired:
		return errors.New("the key is missing: there is no header " + d.keyHeader)
	}
	return nil
}
