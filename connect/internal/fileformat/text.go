package fileformat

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
	read    func() (Entry, error)
	convert func(text string, r *connect.Record) error
	last    Entry
}

func (t *texts) Next() (_ Entry, err error) {
	t.last, err = t.read()
	return t.last, err
}

func (t *texts) Record(r *connect.Record) error { return t.convert(t.last.Parts[0], r) }

// readLines returns a function that reads the next line. One that is too long is a bad entry.
func readLines(in Input, skipBlank bool) (func() (Entry, error), error) {
	lines, err := textfile.NewLines(in, in.Options)
	line := 0
	number := int64(0)
	return func() (Entry, error) {
		for {
			text, err := lines.Next()
			if err != nil && !lines.SkipLong() {
				return Entry{}, err
			}
			e := Entry{Number: number + 1, Line: line + 1, Parts: []string{string(text)}, Bad: err}
			line++
			if err != nil || !skipBlank || strings.TrimSpace(e.Parts[0]) != "" {
				number++
				return e, nil
			}
		}
	}, err
}

func readValues(in Input, arrays textfile.Arrays) (func() (Entry, error), error) {
	values, err := textfile.NewValues(in, in.Options, arrays)
	number := int64(0)
	return func() (Entry, error) {
		text, err := values.Next()
		number++
		if err != nil && !errors.Is(err, io.EOF) {
			err = fmt.Errorf("value %d: %w", number, err)
		}
		return Entry{Number: number, Parts: []string{string(text)}}, err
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

// NewLines reads each line as a string.
func NewLines(in Input) (Reader, error) {
	read, err := readLines(in, false)
	return &texts{read: read, convert: asString()}, err
}

func newJSONLines(in Input, keys []string) (Reader, error) {
	read, err := readLines(in, true)
	return &texts{read: read, convert: asJSON(keys)}, err
}

func newJSONValues(in Input, keys []string) (Reader, error) {
	read, err := readValues(in, textfile.AutoArrays)
	return &texts{read: read, convert: asJSON(keys)}, err
}

// NewJSONTexts reads each top-level JSON value as a string. Numbers and escapes keep the file's spelling, whereas
// Java's connector rewrites some, such as 1.50.
func NewJSONTexts(in Input) (Reader, error) {
	read, err := readValues(in, textfile.KeepArrays)
	return &texts{read: read, convert: asString()}, err
}
