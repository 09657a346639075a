package s3

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/klauspost/compress/gzip"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/internal/codec"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/schema/format"
)

const (
	blockBytes = 64 << 10
	maxScratch = 1 << 20 // the largest buffer that is kept between records
)

// A fileFormat writes the values, the keys or the headers of records. Encoding a record checks it
// completely and needs no state for its file; compression and the container wait for the upload.
type fileFormat struct {
	cfg       connect.Config
	role      connect.Role
	class     string
	extension string
	gzip      bool
	indexed   bool // an index has the bytes of each header
	isExact   bool // its objects get exact values in place of stand-ins
	separator []byte
	document  *connect.Schema // see encodeDocument
	json      convert.JSONEncoder
	header    *connect.Schema
	headers   *connect.Schema // an array of header, which JSON and Parquet wrap in a struct

	// A missing key has the layout keyless, which fits into any file. A container needs a schema that allows null
	// instead, which is nullKey unless the record has one.
	keyless layout
	nullKey *connect.Schema

	layouts cache.Cache[*connect.Schema, *layout]
	last    *layout
	scratch []byte
}

// A layout is the form that a schema has in a format.
type layout struct {
	schema *connect.Schema
	encode func(dst []byte, value any) ([]byte, error)
	avro   *format.Avro // for Parquet too, whose records wait in Avro's encoding
	text   string       // of avro
	size   int          // an estimate of its memory
}

// newFormats returns the format of values, followed by those of keys and headers if they are stored.
func newFormats(cfg connect.Config, withKeys bool) (formats []*fileFormat, _ error) {
	for role, part := range []string{connect.RoleValue: "", connect.RoleKey: "keys", connect.RoleHeader: "headers"} {
		f := &fileFormat{cfg: cfg, role: connect.Role(role), class: simpleName(cfg.String("format.class"))}
		f.nullKey = &connect.Schema{Type: connect.TypeString, Optional: true}
		f.indexed = cfg.String(indexProperty) != "never"
		if part != "" {
			if part == "keys" && !withKeys || part == "headers" && !cfg.Bool("store.kafka.headers") {
				continue
			}
			f.class = simpleName(cfg.String(part + ".format.class"))
			f.extension = "." + part
		}
		switch f.class {
		case "AvroFormat":
			f.extension += ".avro"
		case "ParquetFormat":
			_, extension := parquetCodec(cfg.String("parquet.codec"))
			f.extension += extension + ".parquet"
		case "JsonFormat":
			f.extension = f.extension + ".json"
			f.separator = []byte{'\n'}
			f.json.KeepNulls = true
			f.json.NumericDecimals = cfg.String("json.decimal.format") == "NUMERIC"
		default:
			var err error
			if f.separator, err = parseSeparator(cfg); err != nil {
				return nil, err
			}
			f.extension += cfg.String("format.bytearray.extension")
		}
		f.isExact = part == "" && f.class != "ByteArrayFormat" && cfg.String(logical.Property) != logical.Off
		if f.gzip = !f.isContainer() && cfg.String("s3.compression.type") == "gzip"; f.gzip {
			f.extension += ".gz"
		}
		formats = append(formats, f)
	}
	return formats, nil
}

// parseSeparator returns format.bytearray.separator with its white space, which Config removes.
func parseSeparator(cfg connect.Config) ([]byte, error) {
	const name = "format.bytearray.separator"
	text, ok := cfg.Original()[name]
	if !ok {
		text = cfg.String(name)
	}
	separator, err := unescape(text)
	if err != nil {
		return nil, problem(name, `invalid escape sequence: use \n, \r, \t, \\ or \u0000`)
	}
	return separator, nil
}

func unescape(text string) (out []byte, _ error) {
	for text != "" {
		if len(text) >= 2 && text[0] == '\\' && (text[1] == '"' || text[1] == '\'') {
			text = text[1:]
		}
		c, _, rest, err := strconv.UnquoteChar(text, 0)
		if err != nil {
			return nil, err
		}
		out = append(out, string(c)...)
		text = rest
	}
	return out, nil
}

// objectName returns the name of this format's object for a file.
func (f *fileFormat) objectName(file string) string {
	if f.class == indexClass {
		return indexName(file)
	}
	return file + f.extension
}

func (f *fileFormat) isContainer() bool { return f.class == "AvroFormat" || f.class == "ParquetFormat" }

// encodeKey is encode for a key. A record without one still gets its entry, so that the keys stay in the order of the
// values: null, or no bytes.
func (f *fileFormat) encodeKey(r *connect.SinkRecord) (*layout, []byte, error) {
	switch {
	case r.Key != nil && r.KeySchema == nil && f.isContainer():
		l, data, _, err := f.encodeDocument(r.Key, nil)
		return l, data, err
	case r.Key != nil:
		return f.encode(r.KeySchema, r.Key)
	case f.isContainer() && r.KeySchema != nil && r.KeySchema.Optional:
		return f.encode(r.KeySchema, nil)
	case f.isContainer():
		return f.encode(f.nullKey, nil)
	case f.class == "JsonFormat":
		return &f.keyless, []byte("null\n"), nil
	}
	return &f.keyless, f.separator, nil
}

// encodeHeaders is encode for the headers of a record.
func (f *fileFormat) encodeHeaders(r *connect.SinkRecord) (*layout, []byte, error) {
	if f.headers == nil {
		text := &connect.Schema{Type: connect.TypeString}
		f.header = &connect.Schema{
			Type:   connect.TypeStruct,
			Fields: []connect.Field{{Name: "key", Schema: text}, {Name: "value", Schema: text.AsOptional()}},
		}
		f.headers = (&connect.Schema{Type: connect.TypeArray, Value: f.header})
		if f.class != "AvroFormat" {
			f.headers = &connect.Schema{
				Type:   connect.TypeStruct,
				Name:   "RecordHeaders",
				Fields: []connect.Field{{Name: "headers", Schema: f.headers}},
			}
		}
	}
	list := make([]any, len(r.Headers))
	for i, h := range r.Headers {
		header := &connect.Struct{Schema: f.header, Values: []any{h.Name, nil}}
		list[i] = header
		if h.Value == nil {
			continue
		}
		text := string(convert.AppendText(nil, h.Value))
		if f.indexed { // readers of Avro and Parquet reject a whole file for a string that is not UTF-8
			text = strings.ToValidUTF8(text, "\uFFFD")
		}
		header.Values[1] = text
	}
	if f.headers.Type == connect.TypeStruct {
		return f.encode(f.headers, &connect.Struct{Schema: f.headers, Values: []any{list}})
	}
	return f.encode(f.headers, list)
}

// encode returns the bytes that a file holds for a value. They are valid until the next call.
func (f *fileFormat) encode(s *connect.Schema, value any) (*layout, []byte, error) {
	l, err := f.layout(s)
	if err != nil {
		return nil, nil, err
	}
	data := f.scratch[:0]
	if f.isContainer() {
		data = append(data, 0, 0, 0, 0)
	}
	if data, err = l.encode(data, value); err != nil {
		return nil, nil, err
	}
	data = append(data, f.separator...)
	if f.isContainer() {
		binary.BigEndian.PutUint32(data, uint32(len(data)-4))
	}
	if cap(data) <= maxScratch {
		f.scratch = data
	}
	return l, data, nil
}

func (f *fileFormat) layout(s *connect.Schema) (*layout, error) {
	if f.last != nil && f.last.schema == s {
		return f.last, nil
	}
	l := f.layouts.Entries[s]
	if l == nil {
		if l = f.last; l == nil || !l.schema.Equal(s) {
			var err error
			if l, err = f.newLayout(s); err != nil {
				return nil, err
			}
		}
		f.layouts.Put(s, l, l.size)
	}
	f.last = l
	return l, nil
}

func (f *fileFormat) newLayout(s *connect.Schema) (*layout, error) {
	l := &layout{schema: s, size: schemaSize(s)}
	switch {
	case f.class == "JsonFormat":
		l.encode = func(dst []byte, v any) ([]byte, error) { return f.json.Append(dst, s, v) }
		return l, nil
	case f.class == "ByteArrayFormat":
		l.encode = appendBytes
		return l, nil
	}
	if f.class == "ParquetFormat" { // a row must be a struct
		if f.role == connect.RoleKey {
			s = &connect.Schema{
				Type:   connect.TypeStruct,
				Name:   "RecordKey",
				Fields: []connect.Field{{Name: "key", Schema: s}},
			}
		}
		s = s.Clone()
		s.Optional = false
	}
	a, encode, err := codec.AvroFile(
		s,
		f.cfg.Bool("connect.meta.data"),
		f.cfg.Bool("enhanced.avro.schema.support"),
		f.cfg.Bool("scrub.invalid.names"),
	)
	if err != nil {
		return nil, fmt.Errorf(
			"the schema has no equivalent in %s (for invalid names, set scrub.invalid.names=true): %w", f.class, err)
	}
	l.avro = a
	l.text = a.Text(false)
	l.encode = encode
	l.size += 8 * len(l.text)
	if f.class == "AvroFormat" {
		return l, nil
	}
	if f.role == connect.RoleKey {
		l.encode = func(dst []byte, v any) ([]byte, error) {
			return encode(dst, &connect.Struct{Schema: s, Values: []any{v}})
		}
	}
	_, err = newTable(a, false, nil)
	return l, err
}

func schemaSize(s *connect.Schema) int {
	if s == nil {
		return 0
	}
	size := 200 + len(s.Name) + len(s.Doc) + 64*len(s.Parameters) + schemaSize(s.Key) + schemaSize(s.Value)
	for _, f := range s.Fields {
		size += len(f.Name) + schemaSize(f.Schema)
	}
	return size
}

func appendBytes(dst []byte, v any) ([]byte, error) {
	switch v := v.(type) {
	case []byte:
		return append(dst, v...), nil
	case string:
		return append(dst, v...), nil
	}
	return nil, fmt.Errorf("ByteArrayFormat cannot write %s; use ByteArrayConverter or another format",
		convert.Describe(v))
}

// write turns encoded records into an object. It may be called concurrently.
func (f *fileFormat) write(w io.Writer, records func() io.Reader, st *stream, name string) (err error) {
	l := st.layout
	var metadata []string
	if f.isExact && f.isContainer() {
		if records, l, metadata, err = widenRecords(records, l, st.hasCells); err != nil {
			return err
		}
	}
	switch {
	case f.class == "AvroFormat":
		return writeAvro(w, records(), l.text, f.cfg.String("avro.codec"), name, metadata...)
	case f.class == "ParquetFormat":
		forEngines := f.cfg.String(typesProperty) == "logical"
		return writeParquet(w, records, l, f.cfg.String("parquet.codec"), forEngines, metadata...)
	case !f.gzip:
		_, err := io.Copy(w, records())
		return err
	}
	zw, err := gzip.NewWriterLevel(w, int(f.cfg.Int("s3.compression.level")))
	if err != nil {
		return err
	}
	if _, err := io.Copy(zw, records()); err != nil {
		return err
	}
	return zw.Close()
}

// eachBlock removes the lengths from a container's records, and passes them on in blocks of at most
// maxRecords and about blockBytes.
func eachBlock(records io.Reader, maxRecords int, use func(count int, data []byte) error) error {
	r := bufio.NewReaderSize(records, blockBytes)
	var block []byte
	var length [4]byte
	for count := 0; ; {
		_, err := io.ReadFull(r, length[:])
		end := errors.Is(err, io.EOF)
		if err == nil {
			start := len(block)
			n := int(binary.BigEndian.Uint32(length[:]))
			block = slices.Grow(block, n)[:start+n]
			count = count + 1
			_, err = io.ReadFull(r, block[start:])
		}
		if err != nil && !end {
			return err
		}
		if count > 0 && (end || count == maxRecords || len(block) >= blockBytes) {
			if err := use(count, block); err != nil {
				return err
			}
			block = block[:0]
			count = 0
		}
		if end {
			return nil
		}
	}
}
