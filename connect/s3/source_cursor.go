package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/fileformat"
	s3client "ottla.dev/ottla/internal/sys/objstore/s3"
	"ottla.dev/ottla/internal/text/textfile"
)

// This file joins the objects of a unit into records.

var errMismatch = errors.New("the objects of its values, keys, headers and index have different records")

// fetched has the downloads of a unit. Each is nil if the object does not exist or is not needed.
type fetched struct {
	valuesObject, keysObject, headersObject, indexObject *download

	parts string // see partsHeader; empty for an object of another writer
	err   error
}

// fetch requests the start of each object of a unit. It may be called concurrently.
func (s *source) fetch(ctx context.Context, u *unit) (f fetched) {
	get := func(o listed) (d *download) {
		if o.name != "" && f.err == nil {
			d, f.err = s.bucket.download(ctx, o)
		}
		return d
	}
	f.valuesObject = get(u.values)
	if !s.restores {
		return f
	}
	if !s.keys.ignored || u.values.name == "" {
		f.keysObject = get(u.keys)
	}
	if first := cmp.Or(f.valuesObject, f.keysObject); first != nil {
		f.parts = first.header.Get(partsHeader)
	}
	// A copy of an archive may have lost the metadata, and still have its indexes.
	if f.err == nil && (f.parts == "" || hasPart(f.parts, indexPart)) {
		f.indexObject = get(listed{name: indexName(u.file)})
		// S3 denies the request for a missing object if the permission to list is limited to a prefix.
		if errors.Is(f.err, errChanged) || f.parts == "" && s3client.Response(f.err).Code == "AccessDenied" {
			f.indexObject = nil
			f.err = nil
		}
	}
	if f.indexObject == nil && !s.headers.ignored {
		f.headersObject = get(u.headers)
	}
	return f
}

func (f *fetched) downloads() (all []*download) {
	for _, d := range []*download{f.valuesObject, f.keysObject, f.headersObject, f.indexObject} {
		if d != nil {
			all = append(all, d)
		}
	}
	return all
}

func (f *fetched) requestError() (err error) {
	for _, d := range f.downloads() {
		err = cmp.Or(err, d.err)
	}
	return err
}

// A cursor is at a record of a unit.
type cursor struct {
	*source
	fetched
	unit      *unit
	partition connect.SourcePartition
	target    string // the topic
	at        objectOffset

	index, valueEntries, keyEntries, headerEntries entries

	rows fileformat.Reader // in place of valueEntries, for text with mode=GENERIC

	metadata   map[string]string // of the index
	settled    int64
	partitions int32

	record           connect.Record
	bad              error // why the record is malformed
	offset, previous int64 // see indexer.add
}

func (c *cursor) openIndex() (err error) {
	c.offset = c.unit.start
	c.previous = -1
	if c.indexObject == nil {
		return nil
	}
	if c.index, c.metadata, err = c.readers.avro(c.indexObject.reader()); err != nil {
		return fmt.Errorf("invalid index: %w", err)
	}
	if c.metadata["avro.schema"] != indexSchema {
		return errors.New("the index is of a later release; upgrade this worker")
	}
	c.settled, _ = strconv.ParseInt(c.metadata[settledMetadata], 10, 64) // 0 means that it is not known
	partitions, _ := strconv.ParseInt(c.metadata[partitionsMetadata], 10, 32)
	c.partitions = int32(partitions)
	return nil
}

// indexedClass returns the format that the index names for the keys or the values, or "".
func (c *cursor) indexedClass(role connect.Role) string {
	return c.metadata[roleMetadata(role, formatMetadata)]
}

// lacks returns why the unit cannot be read yet, or "".
func (c *cursor) lacks() string {
	u := c.unit
	if u.rival != "" {
		return fmt.Sprintf("%s and %s both have the values of one file; choose with format.class",
			u.values.name, u.rival)
	}
	if !c.restores || c.skipsGaps {
		return ""
	}
	missing := ""
	switch {
	case u.values.name == "" && !c.hasTombstones():
		missing = valuesPart
	case c.keysObject == nil && !c.keys.ignored &&
		(c.keys.required || hasPart(c.parts, keysPart) || c.indexedClass(connect.RoleKey) != ""):
		missing = keysPart
	case c.indexObject != nil:
		return ""
	case hasPart(c.parts, indexPart):
		missing = indexPart
	case c.headersObject == nil && !c.headers.ignored && (c.headers.required || hasPart(c.parts, headersPart)):
		missing = headersPart
	default:
		return ""
	}
	return fmt.Sprintf("the object with the %s of %s is missing; start the sink, or set %s=skip",
		missing, u.file, missingProperty)
}

// hasTombstones distinguishes a file of tombstones from one whose values are missing. Taking the second for the first
// would delete its keys from a compacted topic.
func (c *cursor) hasTombstones() bool {
	switch {
	case c.keysObject == nil:
		return false
	case c.parts != "":
		return !hasPart(c.parts, valuesPart)
	case c.index != nil:
		return c.indexedClass(connect.RoleValue) == ""
	}
	return strings.HasSuffix(path.Dir(c.unit.file), "/"+c.tombstones)
}

// openParts starts to read the values, keys and headers. It returns io.EOF for a unit without records.
func (c *cursor) openParts() (err error) {
	if c.valuesObject == nil && !c.hasTombstones() {
		return io.EOF
	}
	stamp := ""
	for _, d := range c.downloads() {
		own := d.header.Get(stampHeader)
		if stamp = cmp.Or(stamp, own); own != "" && own != stamp {
			return errMismatch
		}
	}
	if d := c.valuesObject; d != nil {
		class := cmp.Or(c.class, c.indexedClass(connect.RoleValue), classOf(d.name))
		isText := class == "JsonFormat" || class == "StringFormat" || c.class == "" && class == "ByteArrayFormat"
		if isText && !c.restores {
			return c.openRows(d)
		}
		if c.aiven != nil && class == "ByteArrayFormat" {
			c.valueEntries, err = c.aiven.chunks(d)
			return err
		}
		if c.valueEntries, err = c.openPart(d, class, connect.RoleValue); err != nil {
			return err
		}
	}
	if d := c.keysObject; d != nil {
		class := cmp.Or(c.indexedClass(connect.RoleKey), classOf(d.name))
		if c.keyEntries, err = c.openPart(d, class, connect.RoleKey); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	if d := c.headersObject; d != nil {
		if c.headerEntries, err = c.openPart(d, classOf(d.name), connect.RoleHeader); err != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
	}
	return nil
}

func (c *cursor) openPart(d *download, class string, role connect.Role) (entries, error) {
	separator := c.separator
	if text, ok := c.metadata[separatorMetadata]; ok {
		separator = []byte(text)
	}
	read, err := c.readers.open(d, class, c.metadata[roleMetadata(role, schemaMetadata)], separator, c.index != nil)
	if err != nil || role != connect.RoleKey || class != "ParquetFormat" {
		return c.readers.withoutDocuments(read), err
	}
	return c.readers.withoutDocuments(func(size int64) (*connect.Schema, any, error) { // a row of Parquet wraps the key
		schema, row, err := read(size)
		if err != nil {
			return nil, nil, err
		}
		if schema != nil && len(schema.Fields) == 1 {
			schema = schema.Fields[0].Schema
		}
		key, err := field(row, "key")
		return schema, key, err
	}), nil
}

// openRows reads an object as the directory source reads a file.
func (c *cursor) openRows(d *download) error {
	options := c.text
	options.Warn = func(err error) { c.warn(d.name + ": " + c.explain(err).Error()) }
	in, err := fileformat.NewInput(d.name, d.reader(), options)
	if err != nil {
		return err
	}
	switch {
	case c.class == "StringFormat":
		c.rows, err = fileformat.NewLines(in)
		return err
	case c.class == "JsonFormat":
		in.Extension = ".json"
	}
	c.rows, err = c.openText(in)
	return err
}

// explain adds the property that resolves a problem with text.
func (c *cursor) explain(err error) error {
	p, ok := errors.AsType[*textfile.Problem](err)
	switch {
	case ok && p.Remedy == textfile.SetEncoding:
		return fmt.Errorf("%w (see file.charset)", err)
	case ok && fileformat.Remedies()[p.Remedy] != "":
		return fmt.Errorf("%w (see %s)", err, fileformat.Remedies()[p.Remedy])
	case ok && p.TooLong:
		return fmt.Errorf("%w (see max.line.bytes)", err)
	}
	return err
}

// The positions of the fields of indexSchema.
const (
	offsetField = iota
	previousField
	timestampField
	keySizeField
	valueSizeField
	headersField
)

// advance moves to the next record. It returns io.EOF after the last one.
func (c *cursor) advance() error {
	r := &c.record
	*r = connect.Record{}
	c.bad = nil
	if c.rows != nil {
		e, err := c.rows.Next()
		if errors.Is(err, io.EOF) {
			return io.EOF
		}
		if c.bad = e.Bad; err == nil && c.bad == nil {
			c.bad = c.rows.Record(r)
		}
		return err
	}

	// All objects must end at the same record.
	var present, ended int
	var failure error
	next := func(read entries, size int64) (*connect.Schema, any) {
		if read == nil || failure != nil {
			return nil, nil
		}
		present++
		schema, value, err := read(size)
		if malformed, ok := errors.AsType[malformedError](err); ok {
			c.bad = malformed.error
		} else if err == io.EOF { // a wrapped io.EOF stands for an object that ends too early
			ended++
		} else {
			failure = err
		}
		return schema, value
	}
	keySize := int64(afterIndex)
	valueSize := int64(afterIndex)
	_, headers := next(c.headerEntries, 0)
	if _, entry := next(c.index, 0); entry != nil {
		values := entry.(*connect.Struct).Values // openIndex has checked the schema
		number := func(i int) int64 { return values[i].(int64) }
		c.offset = number(offsetField)
		c.previous = number(previousField)
		keySize = number(keySizeField)
		valueSize = number(valueSizeField)
		if millis := number(timestampField); millis >= 0 {
			r.Timestamp = time.UnixMilli(millis)
		}
		headers, c.readers.standIns, c.bad = takeStandIns(values[headersField])
	}
	r.ValueSchema, r.Value = next(c.valueEntries, valueSize)
	c.readers.standIns = nil
	if r.KeySchema, r.Key = next(c.keyEntries, keySize); r.Key == nil {
		r.KeySchema = nil // or a converter could write a schema around the null
	}
	switch {
	case failure != nil:
		return failure
	case ended == present:
		return io.EOF
	case ended > 0:
		return errMismatch
	case headers != nil && !c.headers.ignored:
		c.bad = cmp.Or(c.bad, c.setHeaders(headers))
	}
	return nil
}

// setHeaders takes a list of keys and values, which JSON and Parquet wrap in a struct.
func (c *cursor) setHeaders(headers any) error {
	list, ok := headers.([]any)
	if !ok {
		wrapped, _ := field(headers, "headers")
		if list, ok = wrapped.([]any); !ok {
			return errors.New("the headers are not a list")
		}
	}
	c.record.Headers = make([]connect.Header, len(list))
	for i, element := range list {
		h := &c.record.Headers[i]
		name, _ := field(element, "key")
		if h.Name, ok = name.(string); !ok {
			return errors.New("a header has no name")
		}
		// The default header converter writes the bytes of a string as they are, but other bytes in base64.
		h.Value, _ = field(element, "value")
		if data, ok := h.Value.([]byte); ok && !c.rawHeaders {
			h.Value = string(data)
		} else if text, ok := h.Value.(string); ok && c.rawHeaders {
			h.Value = []byte(text)
		}
	}
	return nil
}
