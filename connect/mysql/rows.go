package mysql

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// This file decodes the values in row events, which are in MySQL's internal binary formats.
//
// Decoding needs two sources. The table map event gives each column's encoding (storage), which is enough to find where
// a value ends. The table's definition (field) gives its meaning: the byte 0xff is -1 in a TINYINT, but 255 in a
// TINYINT UNSIGNED. table.matches checks that both agree, so that an outdated definition is noticed before it yields
// wrong values.

// storage is the encoding of a column's values in row events.
type storage struct {
	code     byte // a MYSQL_TYPE
	size     int  // the size of a value in bytes; if prefixed is set, the size of its length prefix
	prefixed bool
	// digits is the precision of a DECIMAL, the number of fractional digits of a time, or the length in bytes of a CHAR
	// or BINARY. scale is the scale of a DECIMAL.
	digits, scale int
	compressed    bool // a column of MariaDB with the attribute COMPRESSED
}

// parseStorage reads the column types of a table map event.
func parseStorage(b *buffer) ([]storage, error) {
	codes := b.bytes(int(b.packed()))
	meta := buffer{data: b.bytes(int(b.packed()))}
	columns := make([]storage, len(codes))
	for i, code := range codes {
		if columns[i] = readStorage(code, &meta); columns[i].size <= 0 {
			return nil, fmt.Errorf(
				"column %d has the type code %d, which is not supported; rebuild the table with ALTER TABLE … FORCE, or exclude it",
				i+1, code)
		}
	}
	return columns, errors.Join(b.err, meta.err)
}

// readStorage returns the encoding for a type code, and consumes the type's metadata from meta. The size is 0 if the
// type is not supported.
func readStorage(code byte, meta *buffer) storage {
	s := storage{code: code}
	switch code {
	case typeCompressedBlob, typeCompressedVarChar:
		return compressedStorage(code, meta)
	case mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_YEAR:
		s.size = 1
	case mysql.MYSQL_TYPE_SHORT:
		s.size = 2
	case mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_DATE, mysql.MYSQL_TYPE_TIME:
		s.size = 3
	case mysql.MYSQL_TYPE_LONG, mysql.MYSQL_TYPE_TIMESTAMP:
		s.size = 4
	case mysql.MYSQL_TYPE_LONGLONG, mysql.MYSQL_TYPE_DATETIME:
		s.size = 8
	case mysql.MYSQL_TYPE_FLOAT, mysql.MYSQL_TYPE_DOUBLE:
		s.size = int(meta.uint(1))
	case mysql.MYSQL_TYPE_NEWDECIMAL:
		if s.digits, s.scale = int(meta.uint(1)), int(meta.uint(1)); s.scale <= s.digits {
			s.size = decimalBytes(s.digits-s.scale) + decimalBytes(s.scale)
		}
	case mysql.MYSQL_TYPE_BIT:
		// The metadata is the number of remaining bits, and then the number of whole bytes.
		s.size = (int(meta.uint(1))+7)/8 + int(meta.uint(1))
	case mysql.MYSQL_TYPE_TIME2, mysql.MYSQL_TYPE_TIMESTAMP2, mysql.MYSQL_TYPE_DATETIME2:
		// These types take 3, 4 and 5 bytes, and one more for every two fractional digits.
		s.digits = min(int(meta.uint(1)), 6)
		s.size = 3 +
			slices.Index(
				[]byte{mysql.MYSQL_TYPE_TIME2, mysql.MYSQL_TYPE_TIMESTAMP2, mysql.MYSQL_TYPE_DATETIME2}, code,
			) +
			(s.digits+1)/2
	case mysql.MYSQL_TYPE_BLOB, mysql.MYSQL_TYPE_JSON, mysql.MYSQL_TYPE_GEOMETRY, mysql.MYSQL_TYPE_VECTOR:
		s.size = int(meta.uint(1))
		s.prefixed = true
	case mysql.MYSQL_TYPE_VARCHAR:
		// The length prefix has two bytes if the column can hold more than 255.
		s.size = 1 + min(int(meta.uint(2)>>8), 1)
		s.prefixed = true
	case mysql.MYSQL_TYPE_STRING:
		// The first byte is the real type. Two of its bits, inverted, extend the length.
		actual := byte(meta.uint(1))
		length := int(meta.uint(1))
		if actual == mysql.MYSQL_TYPE_ENUM || actual == mysql.MYSQL_TYPE_SET {
			return storage{code: actual, size: length}
		}
		s.digits = length | int(^actual&0x30)<<4
		s.size = 1 + min(s.digits>>8, 1)
		s.prefixed = true
	}
	return s
}

// holds reports whether s is a possible encoding of the field's type.
func (s storage) holds(f *field) bool {
	switch s.code {
	case mysql.MYSQL_TYPE_TINY:
		return f.column.JDBCType == ddl.TinyInt || f.column.JDBCType == ddl.Boolean
	case mysql.MYSQL_TYPE_SHORT:
		return f.column.JDBCType == ddl.SmallInt
	case mysql.MYSQL_TYPE_INT24, mysql.MYSQL_TYPE_LONG:
		return f.column.JDBCType == ddl.Integer && f.kind == kindInteger
	case mysql.MYSQL_TYPE_LONGLONG:
		return f.column.JDBCType == ddl.BigInt
	case mysql.MYSQL_TYPE_FLOAT:
		return f.kind == kindFloat
	case mysql.MYSQL_TYPE_DOUBLE:
		return f.kind == kindFloat && f.schema.Type == connect.TypeFloat64
	case mysql.MYSQL_TYPE_VARCHAR, mysql.MYSQL_TYPE_STRING, mysql.MYSQL_TYPE_BLOB:
		return f.kind == kindText || f.kind == kindBinary || s.holdsMariaDB(f)
	case mysql.MYSQL_TYPE_GEOMETRY:
		return f.kind == kindPoint || f.kind == kindGeometry
	}
	return f.kind == map[byte]kind{
		mysql.MYSQL_TYPE_YEAR:       kindYear,
		mysql.MYSQL_TYPE_BIT:        kindBits,
		mysql.MYSQL_TYPE_NEWDECIMAL: kindDecimal,
		mysql.MYSQL_TYPE_DATE:       kindDate,
		mysql.MYSQL_TYPE_TIME2:      kindTime,
		mysql.MYSQL_TYPE_DATETIME2:  kindDateTime,
		mysql.MYSQL_TYPE_TIMESTAMP2: kindTimestamp,
		mysql.MYSQL_TYPE_TIME:       kindTime,
		mysql.MYSQL_TYPE_DATETIME:   kindDateTime,
		mysql.MYSQL_TYPE_TIMESTAMP:  kindTimestamp,
		mysql.MYSQL_TYPE_ENUM:       kindEnum,
		mysql.MYSQL_TYPE_SET:        kindSet,
		mysql.MYSQL_TYPE_JSON:       kindJSON,
		mysql.MYSQL_TYPE_VECTOR:     kindVector,
	}[s.code]
}

// matches checks the columns of a table map event against the known definition.
func (t *table) matches(columns []storage) error {
	if len(columns) != len(t.fields) {
		return fmt.Errorf("the binary log has %d columns, and the known definition has %d", len(columns), len(t.fields))
	}
	for i, f := range t.fields {
		if !columns[i].holds(f) {
			return fmt.Errorf("column %s is known as %s, but has the type code %d in the binary log",
				f.column.Name, f.column.Type, columns[i].code)
		}
	}
	return nil
}

func isSet(bitmap []byte, i int) bool { return i/8 < len(bitmap) && bitmap[i/8]>>(i%8)&1 != 0 }

// readNulls reads the start of a row image: a bit for each present column, which is set for NULL.
func readNulls(b *buffer, columns int, present []byte) []byte {
	count := 0
	for i := range columns {
		if isSet(present, i) {
			count++
		}
	}
	return b.bytes((count + 7) / 8)
}

// read returns the bytes of the next value.
func (s *storage) read(b *buffer) []byte {
	size := s.size
	if s.prefixed {
		size = int(b.uint(size))
	}
	return b.bytes(size)
}

// errRowImage rejects a row that lacks a column. The stream adds the remedy, which depends on the server.
var errRowImage = errors.New("binlog_row_image was not FULL in the session that wrote it")

// readRow reads a row image that has the columns in the bitmap present. It calls failed for a value that cannot be
// converted. If failed returns nil, the value becomes null, and otherwise the row is rejected. readRow consumes all of
// a rejected row too, so that the caller can continue with the next row.
func (t *table) readRow(
	b *buffer, columns []storage, present []byte, failed func(*field, error) error,
) (row []any, rejected error) {
	row = make([]any, len(columns))
	nulls := readNulls(b, len(columns), present)
	n := 0 // the index in nulls, which has bits only for the present columns
	for i, s := range columns {
		f := t.fields[i]
		if !isSet(present, i) {
			if row[i] = f.unavailable(s); row[i] == nil && f.used && rejected == nil {
				rejected = fmt.Errorf("the binary log lacks column %s, because %w", f.column.Name, errRowImage)
			}
			continue
		}
		if n++; isSet(nulls, n-1) {
			continue
		}
		data := s.read(b)
		if f.used && b.err == nil {
			var err error
			if row[i], err = f.stored(s, data); err != nil && rejected == nil {
				row[i] = nil
				rejected = failed(f, err)
			}
		}
	}
	return row, rejected
}

// unavailable returns the placeholder of a value that binlog_row_image=NOBLOB leaves out, or nil.
func (f *field) unavailable(s storage) any {
	switch {
	case s.code == mysql.MYSQL_TYPE_BLOB && f.kind == kindBinary:
		return f.binary(f.placeholder)
	case s.code == mysql.MYSQL_TYPE_BLOB:
		return decodeUTF8(f.placeholder)
	}
	return nil
}

// stored converts a value of a row event.
func (f *field) stored(s storage, data []byte) (any, error) {
	if s.compressed || s.holdsMariaDB(f) {
		return f.storedMariaDB(s, data)
	}
	b := buffer{data: data}
	switch f.kind {
	case kindInteger:
		if f.unsigned {
			return f.rowInteger(int64(b.uint(s.size)))
		}
		return f.integer(b.int(s.size)), nil
	case kindYear:
		since1900 := b.uint(1)
		if since1900 == 0 && !f.adjust { // the zero year, as in a snapshot
			return int32(0), nil
		}
		return int32(1900 + since1900), nil
	case kindBits:
		return f.integer(b.big(s.size)), nil
	case kindFloat:
		if s.size == 4 {
			return f.float(float64(math.Float32frombits(uint32(b.uint(4))))), nil
		}
		return f.float(math.Float64frombits(b.uint(8))), nil
	case kindDecimal:
		return f.decimal(decimalText(data, s.digits, s.scale))
	case kindText:
		return f.decode(data), nil
	case kindBinary:
		if len(data) < s.digits { // the log leaves out the padding of a BINARY
			data = append(data, make([]byte, s.digits-len(data))...)
		}
		return f.binary(data), nil
	case kindEnum, kindSet:
		return f.labelled(b.uint(s.size))
	case kindJSON:
		return f.document(data)
	case kindPoint, kindGeometry, kindVector:
		return f.structured(data)
	default:
		return f.storedTemporal(s, &b)
	}
}

// labelled converts the index of an ENUM or the bits of a SET.
func (f *field) labelled(n uint64) (any, error) {
	switch {
	case n == 0:
		return "", nil
	case f.kind == kindEnum && n <= uint64(len(f.labels)):
		return f.label(int(n - 1))
	case f.kind == kindEnum || bits.Len64(n) > len(f.labels):
		return nil, errors.New("the value is not among the known labels")
	}
	var members []string
	// Visit the set bits from the lowest upwards, which is the order of the labels.
	for ; n != 0; n &= n - 1 {
		label, err := f.label(bits.TrailingZeros64(n))
		if err != nil {
			return nil, err
		}
		members = append(members, label)
	}
	return strings.Join(members, ","), nil
}

func (f *field) storedTemporal(s storage, b *buffer) (any, error) {
	// A table from before MySQL 5.6 keeps the old formats until it is rebuilt. TIME and DATETIME are the decimal
	// numbers HHMMSS and YYYYMMDDHHMMSS. TIMESTAMP differs from the new format only in its byte order.
	switch s.code {
	case mysql.MYSQL_TYPE_TIME:
		n := b.int(3)
		return f.duration((n/1e4*3600 + n/100%100*60 + n%100) * 1e6)
	case mysql.MYSQL_TYPE_DATETIME:
		n := int(b.uint(8))
		return f.civil(civil{n / 1e10, n / 1e8 % 100, n / 1e6 % 100, n / 1e4 % 100, n / 100 % 100, n % 100, 0})
	case mysql.MYSQL_TYPE_TIMESTAMP:
		b = &buffer{data: binary.BigEndian.AppendUint32(nil, uint32(b.uint(4)))}
	}

	// Each byte of the fraction adds two decimal digits. unit converts the fraction to microseconds.
	fractionBytes := (s.digits + 1) / 2
	unit := [...]int64{0, 10_000, 100, 1}[fractionBytes]
	switch f.kind {
	case kindDate:
		n := int(b.uint(3))
		return f.civil(civil{year: n >> 9, month: n >> 5 & 15, day: n & 31})
	case kindDateTime:
		whole := b.big(5) - 1<<39 // without the sign bit, which is always set
		return f.civil(unpackCivil(whole, b.big(fractionBytes)*unit))
	case kindTimestamp:
		seconds := b.big(4)
		micros := b.big(fractionBytes) * unit
		if seconds == 0 && micros == 0 { // stands for 0000-00-00, not for 1970
			return f.civil(civil{})
		}
		return f.timestamp(time.Unix(seconds, micros*1000).UTC(), s.digits), nil
	default:
		// A TIME can be negative. With its fraction it forms one number, which is stored with half its range added.
		n := b.big(s.size) - 1<<(8*s.size-1)
		sign := int64(1)
		if n < 0 {
			n = -n
			sign = -1
		}
		shift := 8 * fractionBytes
		return f.duration(sign * (unpackSeconds(n>>shift)*1e6 + n&(1<<shift-1)*unit))
	}
}

// unpackCivil decodes the bit fields of a DATETIME.
func unpackCivil(whole, micros int64) civil {
	n := int(whole)
	months := n >> 22 // year*13 + month, because the month can be 0
	return civil{months / 13, months % 13, n >> 17 & 31, n >> 12 & 31, n >> 6 & 63, n & 63, int(micros)}
}

// unpackSeconds decodes the bit fields of a TIME.
func unpackSeconds(n int64) int64 { return n>>12&1023*3600 + n>>6&63*60 + n&63 }

// decimalBytes returns the encoded size of a number of digits: four bytes for each group of nine, and one byte for
// every two remaining digits.
func decimalBytes(digits int) int { return digits/9*4 + (digits%9+1)/2 }

// decimalText decodes a DECIMAL. data must have the size that the precision and scale imply.
func decimalText(data []byte, precision, scale int) string {
	// The highest bit is set for a positive number. A negative number has all its bits inverted.
	var mask byte
	text := append(make([]byte, 0, 72), '+', '0')
	if len(data) > 0 && data[0]&0x80 == 0 {
		mask = 0xff
		text[0] = '-'
	}
	at := 0
	// group decodes the next big-endian group, and appends its digits with leading zeros.
	group := func(digits int) {
		n := 0
		for range decimalBytes(digits) {
			n = n<<8 | int(data[at]^mask)
			if at == 0 {
				n ^= 0x80
			}
			at++
		}
		text = append(text, "000000000"[:digits]...)
		for i := len(text) - 1; digits > 0; i, digits, n = i-1, digits-1, n/10 {
			text[i] += byte(n % 10)
		}
	}
	// The incomplete groups are at the outer ends: first in the integer part, and last in the fraction.
	group((precision - scale) % 9)
	for range (precision - scale) / 9 {
		group(9)
	}
	text = append(text, '.')
	for range scale / 9 {
		group(9)
	}
	group(scale % 9)
	return string(text)
}
