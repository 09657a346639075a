package s3

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/twmb/avro/ocf"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/internal/data/change"
)

// This file reads the formats of the sink. avro_read.go and parquet_read.go have the containers.

// maxEntryBytes bounds a record or a block of Avro, so that a damaged length cannot exhaust the memory.
const maxEntryBytes = 1 << 30

// afterIndex is the size of an entry that the index lacks.
const afterIndex = -2

// entries returns the next value, key or list of headers of an object, or io.EOF. size is its size in the index, which
// only ByteArrayFormat needs.
type entries func(size int64) (*connect.Schema, any, error)

// A malformedError concerns one entry, after which the object can be read further.
type malformedError struct{ error }

// readers opens objects for one goroutine. It shares the schemas between objects, because converters cache their work
// by a schema's address.
type readers struct {
	avroSchemas cache.Cache[string, *avroDecoder]
	jsonSchemas cache.Cache[string, *jsonSchema]
	codecs      map[string]ocf.Codec
	standIns    change.Exacts // of the value that is being read
}

// A jsonSchema is a schema in an index.
type jsonSchema struct {
	schema    *connect.Schema
	converter connect.Converter
}

func (rs *readers) close() {
	for _, c := range rs.codecs {
		_ = c.Close() // it only releases memory
	}
}

// classOf returns the format that the extension of an object stands for.
func classOf(name string) string {
	switch path.Ext(strings.TrimSuffix(strings.ToLower(name), ".gz")) {
	case ".json":
		return "JsonFormat"
	case ".avro":
		return "AvroFormat"
	case ".parquet":
		return "ParquetFormat"
	}
	return "ByteArrayFormat"
}

// open returns the entries of an object. schema is their schema in the index, if there is one.
func (rs *readers) open(d *download, class, schema string, separator []byte, indexed bool) (entries, error) {
	if class == "ParquetFormat" {
		return rs.parquet(d)
	}
	content, err := d.uncompressed()
	if err != nil {
		return nil, err
	}
	if class == "AvroFormat" {
		read, _, err := rs.avro(content)
		return read, err
	}
	typed, err := rs.jsonSchema(schema)
	switch {
	case err != nil:
		return nil, fmt.Errorf("invalid schema in the index: %w", err)
	case class == "JsonFormat":
		return typed.lines(rs.withStandIns(separated(content, []byte{'\n'}))), nil
	case indexed:
		return typed.raw(sized(content, separator)), nil
	}
	return typed.raw(separated(content, separator)), nil
}

func (d *download) uncompressed() (io.Reader, error) {
	if !strings.HasSuffix(d.name, ".gz") {
		return d.reader(), nil
	}
	content, err := gzip.NewReader(d.reader())
	if err != nil {
		return nil, fmt.Errorf("invalid gzip: %w", err)
	}
	return content, nil
}

func (rs *readers) jsonSchema(text string) (_ *jsonSchema, err error) {
	if text == "" {
		return &jsonSchema{}, nil
	}
	if known := rs.jsonSchemas.Entries[text]; known != nil {
		return known, nil
	}
	s := &jsonSchema{}
	if s.schema, err = convert.ParseJSONSchema([]byte(text)); err != nil {
		return nil, err
	}
	plugin := convert.JSON()
	cfg, problems := plugin.Config.Parse(map[string]string{
		"schema.content": text, "replace.null.with.default": "false",
	})
	if err := connect.Errors(problems); err != nil {
		return nil, err
	}
	if s.converter, err = plugin.New(connect.Env{Config: cfg}); err != nil {
		return nil, err
	}
	rs.jsonSchemas.Put(text, s, 8*len(text))
	return s, nil
}

// pieces returns the bytes of the next entry, which are valid until the next call, or nil for a null.
type pieces func(size int64) ([]byte, error)

func (s *jsonSchema) lines(next pieces) entries {
	return func(int64) (schema *connect.Schema, value any, _ error) {
		line, err := next(0)
		switch {
		case err != nil:
			return nil, nil, err
		case string(line) == "null": // a missing key, whatever the schema of the others
		case s.converter == nil:
			value, err = convert.ParseJSON(line)
		default:
			schema, value, err = s.converter.Decode(context.Background(), connect.Target{}, line)
		}
		if err != nil {
			return nil, nil, malformedError{err}
		}
		return schema, value, nil
	}
}

func (s *jsonSchema) raw(next pieces) entries {
	return func(size int64) (*connect.Schema, any, error) {
		data, err := next(size)
		switch {
		case err != nil, data == nil:
			return nil, nil, err
		case s.schema != nil && s.schema.Type == connect.TypeString:
			return s.schema, string(data), nil
		}
		return s.schema, bytes.Clone(data), nil
	}
}

// separated splits content at a separator, which the last entry may lack. An empty separator makes one entry.
func separated(content io.Reader, separator []byte) pieces {
	scanner := bufio.NewScanner(content)
	scanner.Buffer(nil, maxEntryBytes)
	scanner.Split(func(data []byte, atEnd bool) (int, []byte, error) {
		if i := bytes.Index(data, separator); i >= 0 && len(separator) > 0 {
			return i + len(separator), data[:i], nil
		}
		// After a failed read, the rest is only the start of an entry.
		if atEnd && len(data) > 0 && scanner.Err() == nil {
			return len(data), data, nil
		}
		return 0, nil, nil
	})
	return func(int64) ([]byte, error) {
		if scanner.Scan() {
			return scanner.Bytes(), nil
		}
		if err := scanner.Err(); err != nil {
			return nil, err
		}
		return nil, io.EOF
	}
}

// sized splits content by the sizes in the index, because an entry may contain the separator.
func sized(content io.Reader, separator []byte) pieces {
	r := bufio.NewReader(content)
	return func(size int64) ([]byte, error) {
		if size > maxEntryBytes {
			return nil, errMismatch
		}
		if size == afterIndex {
			_, err := r.Peek(1)
			return nil, err
		}
		data := make([]byte, max(size, 0)+int64(len(separator)))
		if _, err := io.ReadFull(r, data); err != nil {
			return nil, err
		}
		data, found := bytes.CutSuffix(data, separator)
		switch {
		case !found:
			return nil, errors.New("an entry does not end where the index says")
		case size < 0:
			return nil, nil
		}
		return data, nil
	}
}
