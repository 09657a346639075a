package task

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// This file decides which plain Go values of a source are normalized. Two kinds of values are left as they are, because
// their converters already know what to do with them, and a key must keep its bytes to stay in its partition:
//
//   - A value with a String method, such as an ID type, for a converter that writes text.
//   - Any value for a user's own converter, which may expect the Go types of the user's own source.

// A takesPlain reports whether a converter gets a value without normalization.
type takesPlain func(value any) bool

func takesPlainOf(class string, converter connect.Converter) takesPlain {
	t := reflect.TypeOf(converter)
	if t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t != nil && !strings.HasPrefix(t.PkgPath(), reflect.TypeFor[connect.Record]().PkgPath()+"/") {
		return func(any) bool { return true }
	}
	writesText := strings.HasSuffix(class, ".StringConverter") || strings.HasSuffix(class, ".SimpleHeaderConverter")
	return func(value any) bool {
		_, prints := value.(fmt.Stringer)
		return writesText && prints
	}
}

// choosePlain notes which values the converters take as they are.
func (p *pipeline) choosePlain() {
	p.plainKey = takesPlainOf(p.cfg.Spec.Key.Class, p.key)
	p.plainValue = takesPlainOf(p.cfg.Spec.Value.Class, p.value)
	p.plainHeader = takesPlainOf(p.cfg.Spec.Header.Class, p.header)
}

// normalize converts the plain Go values of a record.
func (p *pipeline) normalize(r *connect.Record) error {
	// Replace the values to keep with null, which the normalizer passes, and put them back afterwards.
	part := *r
	keepKey := p.plainKey(r.Key)
	keepValue := p.plainValue(r.Value)
	keepHeader := func(h connect.Header) bool { return p.plainHeader(h.Value) }
	if keepKey {
		part.Key = nil
	}
	if keepValue {
		part.Value = nil
	}
	if slices.ContainsFunc(r.Headers, keepHeader) {
		part.Headers = slices.Clone(r.Headers) // other records may share the array
		for i, h := range r.Headers {
			if keepHeader(h) {
				part.Headers[i].Value = nil
			}
		}
	}
	if err := p.normalizer.Record(&part); err != nil {
		return err
	}

	if keepKey {
		part.Key = r.Key
	}
	if keepValue {
		part.Value = r.Value
	}
	for i, h := range r.Headers {
		if keepHeader(h) {
			part.Headers[i].Value = h.Value
		}
	}
	*r = part
	return nil
}
