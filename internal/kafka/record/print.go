package record

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// AppendJSON appends a metadata record in the format of kafka-dump-log:
// {"type":"TOPIC_RECORD","version":0,"data":{…}}. The output includes secrets.
func AppendJSON(dst []byte, r Metadata, version int16) []byte {
	dst = append(dst, `{"type":`...)
	dst = strconv.AppendQuote(dst, TypeName(r.Type()))
	dst = append(dst, `,"version":`...)
	dst = strconv.AppendInt(dst, int64(version), 10)
	dst = append(dst, `,"data":`...)
	p := printer{buf: dst, json: true}
	p.open("", '{')
	if w, ok := r.(interface{ print(*printer, int16) }); ok {
		w.print(&p, version)
	}
	p.close('}')
	return append(p.buf, '}')
}

// text formats a record on one line.
func text(name string, version int16, print func(*printer, int16)) string {
	p := printer{buf: append(make([]byte, 0, 256), name...), more: true}
	print(&p, version)
	return string(p.buf)
}

// Check returns an error if Kafka could not decode the record because a string exceeds MaxString
// bytes. Writers of the metadata log must call it first, because an undecodable record stops the
// whole cluster.
func Check(r Metadata) error {
	w, ok := r.(interface{ print(*printer, int16) })
	if !ok {
		return fmt.Errorf("%w: metadata record type %d is not defined by this package", ErrUnsupported, r.Type())
	}
	p := printer{more: true}
	w.print(&p, r.HighestVersion())
	if p.long != "" {
		return fmt.Errorf("%s: %s is longer than %d bytes", TypeName(r.Type()), p.long, MaxString)
	}
	return nil
}

// A printer renders fields as JSON, or as text: name=value, lists in brackets,
// structs in braces. A name of "" stands for an array's element.
type printer struct {
	buf  []byte
	json bool
	more bool   // the next value at this level needs a separator
	in   []byte // stack of open brackets
	long string // name of the last field whose string exceeds MaxString
}

// key writes the separator and name that precede a value.
func (p *printer) key(name string) {
	if p.more {
		switch {
		case p.json || len(p.in) > 0 && p.in[len(p.in)-1] == '[':
			p.buf = append(p.buf, ',')
		default:
			p.buf = append(p.buf, ' ')
		}
	}
	p.more = true
	switch {
	case name == "":
	case p.json:
		p.buf = append(append(append(p.buf, '"'), name...), '"', ':')
	default:
		p.buf = append(append(p.buf, name...), '=')
	}
}

func (p *printer) open(name string, kind byte) {
	p.key(name)
	p.buf = append(p.buf, kind)
	p.in = append(p.in, kind)
	p.more = false
}

func (p *printer) close(kind byte) {
	p.buf = append(p.buf, kind)
	p.in = p.in[:len(p.in)-1]
	p.more = true
}

func (p *printer) null(name string) {
	p.key(name)
	p.buf = append(p.buf, "null"...)
}

func (p *printer) bool(name string, v bool) {
	p.key(name)
	p.buf = strconv.AppendBool(p.buf, v)
}

func (p *printer) int(name string, v int64) {
	p.key(name)
	p.buf = strconv.AppendInt(p.buf, v, 10)
}

func (p *printer) float(name string, v float64) {
	p.key(name)
	quote := p.json && (math.IsNaN(v) || math.IsInf(v, 0)) // JSON numbers cannot be NaN or infinite
	if quote {
		p.buf = append(p.buf, '"')
	}
	from := len(p.buf)
	p.buf = strconv.AppendFloat(p.buf, v, 'g', -1, 64)
	if p.json && !quote && !bytes.ContainsAny(p.buf[from:], ".e") {
		p.buf = append(p.buf, ".0"...) // Kafka's JSON reader rejects an integer literal here
	}
	if quote {
		p.buf = append(p.buf, '"')
	}
}

func (p *printer) string(name, v string) {
	p.key(name)
	if len(v) > MaxString {
		p.long = cmp.Or(name, "an element")
	}
	switch {
	case p.json:
		b, err := json.Marshal(v)
		if err != nil {
			panic("BUG: record: cannot encode a string as JSON: " + err.Error())
		}
		p.buf = append(p.buf, b...)
	case v == "" || v == "null" || strings.ContainsFunc(v, needsQuote):
		p.buf = strconv.AppendQuote(p.buf, v)
	default:
		p.buf = append(p.buf, v...)
	}
}

// needsQuote reports whether a character would make an unquoted string ambiguous.
func needsQuote(c rune) bool {
	return c <= ' ' || c >= 0x7f || strings.ContainsRune(`"'=,[]{}\`, c)
}

func (p *printer) nullString(name string, v *string) {
	if v == nil {
		p.null(name)
		return
	}
	p.string(name, *v)
}

func (p *printer) uuid(name string, v model.UUID) {
	p.key(name)
	if p.json {
		p.buf = append(p.buf, '"')
	}
	p.buf = append(p.buf, v.String()...)
	if p.json {
		p.buf = append(p.buf, '"')
	}
}

func (p *printer) bytes(name string, v []byte) {
	p.key(name)
	quote := p.json || len(v) == 0
	if quote {
		p.buf = append(p.buf, '"')
	}
	p.buf = base64.StdEncoding.AppendEncode(p.buf, v)
	if quote {
		p.buf = append(p.buf, '"')
	}
}

// secret redacts the value in the text format, which is used in logs, but not in JSON.
func (p *printer) secret(name string, v []byte) {
	if p.json {
		p.bytes(name, v)
		return
	}
	p.key(name)
	p.buf = fmt.Appendf(p.buf, "(%d bytes hidden)", len(v))
}
