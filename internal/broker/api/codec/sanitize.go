package codec

import (
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/text/java"
)

// SanitizeStrings replaces invalid UTF-8 in every string of a decoded request with U+FFFD, as Kafka does when it reads
// a request. kmsg keeps the bytes as they are, so a group ID with the byte 0xFF would otherwise be stored and returned
// under another name than in Kafka.
//
// It walks the request by reflection, which is slow. Callers use it only if Shape.Check has found such a string.
func SanitizeStrings(req kmsg.Request) { sanitize(reflect.ValueOf(req)) }

func sanitize(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			sanitize(v.Elem())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			sanitize(v.Field(i))
		}
	case reflect.Slice:
		// A byte array is opaque data, and has no strings to visit.
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		for i := range v.Len() {
			sanitize(v.Index(i))
		}
	case reflect.String:
		v.SetString(java.String([]byte(v.String())))
	}
}
