package directory

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/text/textfile"
)

// texts reads entries that are one piece of text: lines or JSON values.
type texts struct {
	read    func() (entry, error)
	convert func(text string, r *connect.Record) error
	last    entry
}

func (t *texts) next() (_ entry, err error) {
	t.last, err = t.read()
	return t.last, err
}

func (t *texts) record(r *connect.Record) error { return t.convert(t.last.parts[0], r) }

// readLines returns a function that reads the next line. One that is too long is a bad entry.
func readLines(in input, skipBlank bool) (func() (entry, error), error) {
	lines, err := textfile.NewLines(in, in.options)
	line := 0
	number := int64(0)
	return func() (entry, error) {
		for {
			text, err := lines.Next()
			if err != nil && !lines.SkipLong() {
				return entry{}, err
			}
			e := entry{number: number + 1, line: line + 1, parts: []string{string(text)}, bad: err}
			line++
			if err != nil || !skipBlank || strings.TrimSpace(e.parts[0]) != "" {
				number++
				return e, nil
			}
		}
	}, err
}

func readValues(in input, arrays textfile.Arrays) (func() (entry, error), error) {
	values, err := textfile.NewValues(in, in.options, arrays)
	number := int64(0)
	return func() (entry, error) {
		text, err := values.Next()
		number++
		if err != nil && !errors.Is(err, io.EOF) {
			err = fmt.Errorf("value %d: %w", number, err)
		}
		return entry{number: number, parts: []string{string(text)}}, err
	}, err
}

func asString() func(string, *connect.Record) error {
	schema := &connect.Schema{Type: connect.TypeString}
	return func(text string, r *connect.Record) error {
		r.ValueSchema = schema
		r.Value = text
		return nil
	}
}

func asJSON(keys []string) func(string, *connect.Record) error {
	return func(text string, r *connect.Record) (err error) {
		if r.Value, err = convert.ParseJSON([]byte(text)); err != nil {
			if start := strings.TrimSpace(text); start == "[" || start == "{" {
				return fmt.Errorf("%w; for values that span lines, set format=json", err)
			}
			return err
		}
		object, _ := r.Value.(connect.Map)
		var key connect.Map
		for _, name := range keys {
			value, ok := object.Get(name)
			if !ok {
				return fmt.Errorf("missing member %q, which key.fields names", name)
			}
			key = append(key, connect.Entry{Key: name, Value: value})
		}
		if len(key) == 1 {
			r.Key = key[0].Value
		} else if key != nil {
			r.Key = key
		}
		return nil
	}
}

func newLines(in input) (reader, error) {
	read, err := readLines(in, false)
	return &texts{read: read, convert: asString()}, err
}

func newJSONLines(in input, keys []string) (reader, error) {
	read, err := readLines(in, true)
	return &texts{read: read, convert: asJSON(keys)}, err
}

func newJSONValues(in input, keys []string) (reader, error) {
	read, err := readValues(in, textfile.AutoArrays)
	return &texts{read: read, convert: asJSON(keys)}, err
}

// newSpoolJSON reads each top-level JSON value as a string. Numbers and escapes keep the file's spelling, whereas
// Java's connector rewrites some, such as 1.50.
func newSpoolJSON(in input) (reader, error) {
	read, err := readValues(in, textfile.KeepArrays)
	return &texts{read: read, convert: asString()}, err
}
