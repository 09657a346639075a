package s3

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

const (
	maxNameBytes   = 1024
	escapeProperty = "ottla.s3.escape.partition.values"
	// maxMillis is the end of the year 9999.
	maxMillis = 253402300799999
)

// partitioner chooses the names of objects.
type partitioner struct {
	prefix, delim, fileDelim string
	width                    int
	affix, tombstones        string

	fields []string // of FieldPartitioner
	escape bool

	extractor string
	timeField []string
	zone      *time.Location
	duration  int64 // in milliseconds; 0 unless directories are times
	pattern   pathFormat
	lastStart [2]int64 // the local time and offset of lastPath
	lastPath  string
}

func newPartitioner(cfg connect.Config) (p *partitioner, err error) {
	p = &partitioner{
		delim:      cfg.String("directory.delim"),
		fileDelim:  cfg.String("file.delim"),
		width:      int(cfg.Int("filename.offset.zero.pad.width")),
		affix:      cfg.String("s3.schema.partition.affix.type"),
		tombstones: cfg.String("tombstone.encoded.partition"),
		escape:     cfg.Bool(escapeProperty),
		extractor:  cfg.String("timestamp.extractor"),
		timeField:  strings.Split(cfg.String("timestamp.field"), "."),
	}
	if dir := cfg.String("topics.dir"); dir != "" {
		p.prefix = dir + p.delim
	}
	if err := checkName(p.prefix); err != nil {
		return nil, problem("topics.dir", err.Error())
	}
	if p.fileDelim == "" {
		return nil, problem("file.delim", "the delimiter is empty, so the names of different partitions could be equal")
	}
	if p.zone, err = loadZone(cfg.String("timezone")); err != nil {
		return nil, err
	}
	delim := strings.ReplaceAll(p.delim, "'", "''")
	pattern := "'year'=YYYY'" + delim + "month'=MM'" + delim + "day'=dd"
	switch simpleName(cfg.String("partitioner.class")) {
	case "DefaultPartitioner":
		return p, nil
	case "FieldPartitioner":
		if p.fields = cfg.List("partition.field.name"); len(p.fields) == 0 {
			return nil, problem("partition.field.name", "FieldPartitioner needs the name of a field")
		}
		return p, nil
	case "DailyPartitioner":
		p.duration = (24 * time.Hour).Milliseconds()
	case "HourlyPartitioner":
		p.duration = time.Hour.Milliseconds()
		pattern = pattern + "'" + delim + "hour'=HH"
	default:
		p.duration = cfg.Millis("partition.duration.ms").Milliseconds()
		pattern = strings.TrimSuffix(cfg.String("path.format"), p.delim)
	}
	return p, p.setPattern(pattern, cfg.String("locale"))
}

func (p *partitioner) setPattern(pattern, locale string) (err error) {
	switch p.pattern, err = parsePathFormat(pattern); {
	case p.duration <= 0:
		return problem("partition.duration.ms", "TimeBasedPartitioner needs a positive duration, such as 3600000")
	case err != nil:
		return problem("path.format", "invalid pattern: "+err.Error())
	case pattern == "":
		return problem("path.format", "TimeBasedPartitioner needs a pattern, such as 'year'=YYYY/'month'=MM/'day'=dd")
	case slices.ContainsFunc(p.pattern, isWord) && locale != "" && locale != "US" &&
		!strings.HasPrefix(locale, "en"):
		return problem("locale",
			"path.format has names of months, days or zones, which are supported only in English; use en-US or numeric fields")
	}
	return nil
}

// checkName rejects a name that S3 cannot store, or that a store or a download would resolve to
// another directory.
func checkName(name string) error {
	switch {
	case len(name) > maxNameBytes:
		return fmt.Errorf("the object name would exceed %d bytes", maxNameBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("the object name would contain a control character or invalid UTF-8")
	case strings.Contains("/"+name, "/../") || strings.Contains("/"+name, "/./"):
		return errors.New(`the object name would contain the directory "." or ".."`)
	}
	return nil
}

// A location is where the records of a Kafka partition share a chain of objects.
type location struct{ topic, directory string }

// name returns the name of an object without its extension.
func (p *partitioner) name(l location, first connect.Origin) string {
	return fmt.Sprintf("%s%s%s%s%s%s%s%d%s%0*d", p.prefix, l.topic, p.delim, l.directory, p.delim, l.topic, p.fileDelim,
		first.Partition, p.fileDelim, p.width, first.Offset)
}

// directory returns the directory of a record that is not a tombstone, without the schema's name.
func (p *partitioner) directory(r *connect.SinkRecord, t time.Time) (string, error) {
	if p.duration > 0 {
		return p.timeDirectory(t), nil
	}
	if p.fields == nil {
		return "partition=" + strconv.Itoa(int(r.Origin.Partition)), nil
	}
	var b []byte
	for i, name := range p.fields {
		if i > 0 {
			b = append(b, p.delim...)
		}
		v, err := nestedField(r.Value, name)
		if err != nil {
			return "", fmt.Errorf("partition.field.name: %w", err)
		}
		b = append(append(b, name...), '=')
		switch v := v.(type) {
		case nil:
			b = append(b, "null"...)
		case string:
			b = p.appendValue(b, v)
		case bool, int8, int16, int32, int64:
			b = fmt.Append(b, v)
		default:
			return "", fmt.Errorf("partition.field.name: field %s is %s, not a string, integer or boolean",
				name, convert.Describe(v))
		}
	}
	return string(b), nil
}

// appendValue appends the text of a field to a directory. Query engines take the column from the directory, so the
// characters that they would misread become %XX, which they decode. Other values keep Confluent's names.
func (p *partitioner) appendValue(b []byte, text string) []byte {
	if !p.escape {
		return append(b, text...)
	}
	readsAsNull := strings.EqualFold(text, "null")
	for i := 0; i < len(text); {
		c, size := utf8.DecodeRuneInString(text[i:])
		if i == 0 && readsAsNull || strings.ContainsRune(`/\%=?`, c) || unicode.IsControl(c) ||
			c == utf8.RuneError && size == 1 {
			for _, octet := range []byte(text[i : i+size]) {
				b = fmt.Appendf(b, "%%%02X", octet)
			}
		} else {
			b = append(b, text[i:i+size]...)
		}
		i += size
	}
	return b
}

func (p *partitioner) withSchema(directory string, s *connect.Schema) string {
	if p.affix == "NONE" {
		return directory
	}
	name := "schema_name=null"
	if s != nil && s.Name != "" {
		name = "schema_name=" + s.Name
	}
	if p.affix == "PREFIX" {
		return name + p.delim + directory
	}
	return directory + p.delim + name
}

// timeDirectory rounds the local time down, so that a day starts at local midnight.
func (p *partitioner) timeDirectory(t time.Time) string {
	_, offset := t.In(p.zone).Zone()
	local := t.UnixMilli() + int64(offset)*1000
	local -= (local%p.duration + p.duration) % p.duration
	if start := [2]int64{local, int64(offset)}; start != p.lastStart || p.lastPath == "" {
		name, offset := time.UnixMilli(local - int64(offset)*1000).In(p.zone).Zone()
		p.lastStart = start
		p.lastPath = p.pattern.format(time.UnixMilli(local-int64(offset)*1000).In(time.FixedZone(name, offset)),
			p.zone.String())
	}
	return p.lastPath
}

func field(value any, name string) (any, error) {
	switch v := value.(type) {
	case *connect.Struct:
		if i := v.Schema.Index(name); i >= 0 {
			return reshape.Field(v, i, true), nil
		}
	case connect.Map:
		if found, ok := v.Get(name); ok {
			return found, nil
		}
	default:
		return nil, fmt.Errorf("cannot read field %s of %s; the value must be a struct or a map",
			name, convert.Describe(value))
	}
	return nil, fmt.Errorf("the value has no field %s", name)
}

// nestedField returns the field with a name, or else follows the name's dots. A field of a null
// struct is null.
func nestedField(value any, name string) (any, error) {
	v, err := field(value, name)
	outer, inner, nested := strings.Cut(name, ".")
	if err == nil || !nested {
		return v, err
	}
	if v, err = field(value, outer); err != nil || v == nil {
		return nil, err
	}
	return nestedField(v, inner)
}

// instant returns the time that a number stands for in a field of the given logical type.
func (p *partitioner) instant(n int64, logicalType string) (time.Time, error) {
	switch name, isDebezium := strings.CutPrefix(logicalType, "io.debezium.time."); {
	// Without a type, a number that would be after the year 9999 as milliseconds has a finer unit.
	case name == "NanoTimestamp", !isDebezium && n/1000 > maxMillis:
		return time.Unix(0, n), nil
	case name == "MicroTimestamp", !isDebezium && n > maxMillis:
		return time.UnixMicro(n), nil
	case name == "Timestamp", !isDebezium:
		return time.UnixMilli(n), nil
	case name == "Date": // at noon, because a day may lack its midnight
		return time.Date(1970, time.January, 1+int(n), 12, 0, 0, 0, p.zone), nil
	}
	return time.Time{}, fmt.Errorf("timestamp.field: %s has the type %s, which is not a date or a timestamp",
		strings.Join(p.timeField, "."), logicalType)
}

// time returns a record's time according to timestamp.extractor.
func (p *partitioner) time(r *connect.SinkRecord, now time.Time) (_ time.Time, err error) {
	switch {
	case p.extractor == "Wallclock":
		return now, nil
	case p.extractor == "Record" && r.Timestamp.IsZero():
		return now, errors.New("timestamp.extractor is Record, but the record has no timestamp")
	case p.extractor == "Record":
		return r.Timestamp, nil
	}
	v := r.Value
	logicalType := ""
	for _, name := range p.timeField {
		if st, ok := v.(*connect.Struct); ok && st.Schema.Index(name) >= 0 {
			logicalType = st.Schema.Fields[st.Schema.Index(name)].Schema.Name
		}
		if v, err = field(v, name); err != nil {
			return now, fmt.Errorf("timestamp.field: %w", err)
		}
	}
	switch v := v.(type) {
	case time.Time:
		return v, nil
	case int64:
		return p.instant(v, logicalType)
	case int32:
		return p.instant(int64(v), logicalType)
	case float64:
		if v > -1e18 && v < 1e18 {
			return p.instant(int64(v), "")
		}
	case string:
		if n, err := strconv.ParseInt(v, 10, 64); err == nil {
			return p.instant(n, "")
		}
		for _, clock := range []string{"T15:04:05", "T15:04", "T15", ""} {
			for _, zone := range []string{"Z07:00", "Z0700", "Z07", ""} {
				if t, err := time.Parse(time.DateOnly+clock+zone, v); err == nil {
					return t, nil
				}
			}
		}
	}
	return now, fmt.Errorf("timestamp.field: the value of %s (%s) is not a timestamp, milliseconds or ISO 8601 text",
		strings.Join(p.timeField, "."), convert.Describe(v))
}
