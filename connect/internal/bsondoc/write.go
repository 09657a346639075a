// Package bsondoc converts BSON documents to and from JSON as MongoDB's Java driver does, and has
// the operations on documents that the MongoDB connectors and transforms share.
//
// The Go driver's Extended JSON differs from Java's in its spacing, escapes and numbers, and lacks
// the older "strict" mode. Those bytes matter, because a record's key decides its partition. Java's
// parser also accepts the syntax of the MongoDB shell, which real configurations use.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/bsondoc ./connect/debezium
//	./test full ./connect/mongodb
package bsondoc

import (
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"

	"ottla.dev/ottla/internal/text/java"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Mode is a dialect of Extended JSON.
type Mode int

// The dialects.
const (
	Relaxed    Mode = iota // version 2, with plain numbers
	Strict                 // version 1
	Extended               // version 2, canonical
	Simplified             // relaxed, with strings for object IDs, dates, decimals, binary values and symbols
)

const (
	lengthBytes       = 4 // at the start of a document
	lastMillisOf9999  = 253402300799999
	isoMillisecondUTC = "2006-01-02T15:04:05.999Z"
)

// Format is a way to write JSON. The zero value is what BsonDocument.toJson writes.
type Format struct {
	Mode Mode
	// Compact leaves out the space after a comma.
	Compact bool
	// SignedExponent writes 1.0E+7 for 1.0E7, as recent versions of the Java driver do.
	SignedExponent bool
}

// Document returns the JSON of a valid document.
func (f Format) Document(doc bson.Raw) string {
	w := writer{Format: f, out: make([]byte, 0, len(doc)+len(doc)/2)}
	w.elements(doc, false)
	return string(w.out)
}

// Value returns the JSON of a valid value.
func (f Format) Value(v bson.RawValue) string {
	w := writer{Format: f}
	w.value(bsoncore.Value{Type: bsoncore.Type(v.Type), Data: v.Value})
	return string(w.out)
}

type writer struct {
	Format
	out []byte
}

func (w *writer) raw(text string) { w.out = append(w.out, text...) }

func (w *writer) integer(n int64) { w.out = strconv.AppendInt(w.out, n, 10) }

func (w *writer) comma() {
	if w.Compact {
		w.raw(",")
	} else {
		w.raw(", ")
	}
}

func (w *writer) elements(doc []byte, array bool) {
	brackets := "{}"
	if array {
		brackets = "[]"
	}
	w.raw(brackets[:1])
	rest := doc[lengthBytes : len(doc)-1]
	for first := true; len(rest) > 0; first = false {
		element, next, ok := bsoncore.ReadElement(rest)
		if !ok {
			panic("bsondoc: invalid document")
		}
		rest = next
		if !first {
			w.comma()
		}
		if !array {
			w.text(element.Key())
			w.raw(": ")
		}
		w.value(element.Value())
	}
	w.raw(brackets[1:])
}

// wrapped writes an object whose members are strings. pairs alternates their names and values.
func (w *writer) wrapped(pairs ...string) {
	w.raw("{")
	for i := 0; i < len(pairs); i += 2 {
		if i > 0 {
			w.comma()
		}
		w.text(pairs[i])
		w.raw(": ")
		w.text(pairs[i+1])
	}
	w.raw("}")
}

// simplifiable writes a value that is a plain string in the simplified mode.
func (w *writer) simplifiable(wrapper, text string) {
	if w.Mode == Simplified {
		w.text(text)
	} else {
		w.wrapped(wrapper, text)
	}
}

func (w *writer) value(v bsoncore.Value) {
	switch v.Type {
	case bsoncore.TypeString:
		w.text(v.StringValue())
	case bsoncore.TypeEmbeddedDocument, bsoncore.TypeArray:
		w.elements(v.Data, v.Type == bsoncore.TypeArray)
	case bsoncore.TypeInt32:
		w.number("$numberInt", int64(v.Int32()), w.Mode == Extended)
	case bsoncore.TypeInt64:
		w.number("$numberLong", v.Int64(), w.Mode == Extended || w.Mode == Strict)
	case bsoncore.TypeDouble:
		w.double(v.Double())
	case bsoncore.TypeBoolean:
		w.out = strconv.AppendBool(w.out, v.Boolean())
	case bsoncore.TypeNull:
		w.raw("null")
	case bsoncore.TypeObjectID:
		w.simplifiable("$oid", bson.ObjectID(v.ObjectID()).Hex())
	case bsoncore.TypeDecimal128:
		w.simplifiable("$numberDecimal", bson.NewDecimal128(v.Decimal128()).String())
	case bsoncore.TypeSymbol:
		w.simplifiable("$symbol", v.Symbol())
	case bsoncore.TypeDateTime:
		w.date(v.DateTime())
	case bsoncore.TypeBinary:
		w.binary(v.Binary())
	default:
		w.rareValue(v)
	}
}

func (w *writer) rareValue(v bsoncore.Value) {
	switch v.Type {
	case bsoncore.TypeTimestamp:
		seconds, increment := v.Timestamp()
		w.raw(`{"$timestamp": {"t": `)
		w.integer(int64(seconds))
		w.comma()
		w.raw(`"i": `)
		w.integer(int64(increment))
		w.raw("}}")
	case bsoncore.TypeRegex:
		w.regex(v.Regex())
	case bsoncore.TypeJavaScript:
		w.wrapped("$code", v.JavaScript())
	case bsoncore.TypeCodeWithScope:
		code, scope := v.CodeWithScope()
		w.raw(`{"$code": `)
		w.text(code)
		w.comma()
		w.raw(`"$scope": `)
		w.elements(scope, false)
		w.raw("}")
	case bsoncore.TypeDBPointer:
		w.pointer(v.DBPointer())
	case bsoncore.TypeMinKey:
		w.raw(`{"$minKey": 1}`)
	case bsoncore.TypeMaxKey:
		w.raw(`{"$maxKey": 1}`)
	default:
		w.raw(`{"$undefined": true}`)
	}
}

func (w *writer) number(wrapper string, n int64, wrap bool) {
	if wrap {
		w.wrapped(wrapper, strconv.FormatInt(n, 10))
	} else {
		w.integer(n)
	}
}

func (w *writer) double(f float64) {
	text := java.AppendFloat(nil, f, 64)
	if e := slices.Index(text, 'E'); w.SignedExponent && e >= 0 && text[e+1] != '-' {
		text = slices.Insert(text, e+1, '+')
	}
	finite := !math.IsNaN(f) && !math.IsInf(f, 0)
	if w.Mode == Strict || w.Mode != Extended && finite {
		w.out = append(w.out, text...)
	} else {
		w.wrapped("$numberDouble", string(text))
	}
}

func (w *writer) date(millis int64) {
	at := time.UnixMilli(millis).UTC()
	switch {
	case w.Mode == Simplified && millis > lastMillisOf9999:
		w.text("+" + at.Format(isoMillisecondUTC))
	case w.Mode == Simplified, w.Mode == Relaxed && millis >= 0 && millis <= lastMillisOf9999:
		w.simplifiable("$date", at.Format(isoMillisecondUTC))
	default:
		w.raw(`{"$date": `)
		w.number("$numberLong", millis, w.Mode != Strict)
		w.raw("}")
	}
}

func (w *writer) binary(subtype byte, data []byte) {
	text := base64.StdEncoding.EncodeToString(data)
	switch w.Mode {
	case Simplified:
		w.text(text)
	case Strict:
		w.wrapped("$binary", text, "$type", fmt.Sprintf("%02X", subtype))
	default:
		w.raw(`{"$binary": `)
		w.wrapped("base64", text, "subType", fmt.Sprintf("%02X", subtype))
		w.raw("}")
	}
}

func (w *writer) regex(pattern, options string) {
	if w.Mode == Strict {
		w.wrapped("$regex", pattern, "$options", options)
		return
	}
	w.raw(`{"$regularExpression": `)
	w.wrapped("pattern", pattern, "options", options)
	w.raw("}")
}

func (w *writer) pointer(namespace string, id [12]byte) {
	if w.Mode == Extended {
		w.raw(`{"$dbPointer": `)
		defer w.raw("}")
	}
	w.raw(`{"$ref": `)
	w.text(namespace)
	w.comma()
	w.raw(`"$id": `)
	w.simplifiable("$oid", bson.ObjectID(id).Hex())
	w.raw("}")
}

func (w *writer) text(s string) { w.out = rawjson.AppendString(w.out, s, rawjson.MongoDB) }
