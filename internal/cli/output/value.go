package output

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"

	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Text formats a value for a table cell or a layout. It returns "" for nil.
func Text(v reflect.Value) string {
	if !v.IsValid() || (v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface) && v.IsNil() {
		return ""
	}
	switch x := v.Interface().(type) {
	case time.Time:
		return human.Time(x.UnixMilli())
	case fmt.Stringer:
		return x.String()
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return Text(v.Elem())
	case reflect.String:
		return v.String()
	case reflect.Float64:
		return strconv.FormatFloat(v.Float(), 'f', -1, 64)
	case reflect.Slice:
		if k := v.Type().Elem().Kind(); k != reflect.Struct && k != reflect.Interface {
			parts := make([]string, v.Len())
			for i := range parts {
				parts[i] = Text(v.Index(i))
			}
			return strings.Join(parts, ",")
		}
		fallthrough
	case reflect.Map, reflect.Struct:
		text, _ := rawjson.Marshal(v.Interface())
		return string(text)
	}
	return fmt.Sprint(v.Interface())
}

// Escape escapes control characters, so that untrusted text such as a group name cannot break a
// line or inject terminal escape sequences.
func Escape(s string) string {
	if !strings.ContainsFunc(s, unicode.IsControl) {
		return s
	}
	q := strconv.Quote(s)
	return q[1 : len(q)-1]
}

// Rate is a number of events per second. Small rates are printed with decimal places.
type Rate float64

func (r Rate) String() string {
	digits := 0
	switch size := math.Abs(float64(r)); {
	case size == 0:
	case size < 1:
		digits = 2
	case size < 10:
		digits = 1
	}
	return strconv.FormatFloat(float64(r), 'f', digits, 64)
}

// Bytes is a size in bytes. Tables print it with at most three digits and a decimal unit, such as
// 1.5 MB.
type Bytes int64

func (v Bytes) String() string { return human.Bytes(int64(v)) }

// ByteRate is a throughput in bytes per second, printed like Bytes.
type ByteRate float64

func (f ByteRate) String() string { return Bytes(f).String() }
