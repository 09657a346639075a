package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
)

// Arrays is a policy for JSON arrays at the top level of the input.
type Arrays int

const (
	// AutoArrays splits a JSON array of objects into its elements if the array is the whole input,
	// as in typical exports and API responses, or if it exceeds LookAheadBytes. An array that is
	// followed by more values is returned whole.
	AutoArrays Arrays = iota
	// SplitArrays returns the elements of every array.
	SplitArrays
	// KeepArrays returns every array as one value.
	KeepArrays
)

// Values reads JSON values, one per line or spread over several lines.
type Values struct {
	opts   Options
	arrays Arrays
	src    *limited
	dec    *json.Decoder
	items  ahead[item]
	queue  []item // records read during the look-ahead and not yet returned
	err    error  // error to return once queue is empty

	// The following fields are accessed only by the read method.
	inArray    bool
	opened     bool // an array or a value has been read
	wantsComma bool // an element of the current array has been read
	lacksComma bool // no comma follows that element
}

// item is a value, an element of an array, or the end of an array.
type item struct {
	text    []byte
	element bool
	end     bool
}

// limited is a reader that fails if the JSON decoder reads more than the size limit for a single
// value.
type limited struct {
	src   io.Reader
	limit int
	read  int

	newlines int // in all that has been read
}

func (l *limited) Read(p []byte) (int, error) {
	if l.read > l.limit {
		return 0, oversized(0, NoRemedy, "a JSON value", l.limit)
	}
	n, err := l.src.Read(p[:min(len(p), l.limit+1-l.read)])
	l.read += n
	l.newlines += bytes.Count(p[:n], []byte("\n"))
	return n, err
}

// NewValues returns a reader of the JSON values of src. It reads nothing yet.
func NewValues(src io.Reader, o Options, arrays Arrays) (*Values, error) {
	o = o.withDefaults()
	d, err := newDecoder(src, o)
	if err != nil {
		return nil, err
	}
	v := &Values{opts: o, arrays: arrays, src: &limited{src: d, limit: o.MaxRecord}}
	v.dec = json.NewDecoder(v.src)
	v.items.read = v.read
	return v, nil
}

// Next returns the next value without insignificant white space, or io.EOF.
func (v *Values) Next() ([]byte, error) {
	for {
		var it item
		switch {
		case len(v.queue) > 0:
			it = v.queue[0]
			v.queue = v.queue[1:]
		case v.err != nil:
			return nil, v.err
		default:
			if it, v.err = v.items.next(nil); v.err != nil {
				continue
			}
		}
		switch {
		case v.arrays == AutoArrays && (it.element || it.end):
			v.decide(it)
		case !it.end:
			return it.text, nil
		}
	}
}

// decide reads ahead through the JSON array that starts the input, to choose between returning it
// whole and splitting it into elements.
func (v *Values) decide(first item) {
	whole, objects, err := v.collect(first)
	if err != nil {
		v.queue = nil
		v.err = err
		return
	}
	if whole == nil {
		v.arrays = SplitArrays
		v.opts.Warn(problem(0, SetArrays,
			"the input starts with a JSON array of more than %d MiB; reading each element as a value",
			LookAheadBytes>>20))
		return
	}
	v.items.read = v.readWhole // any later arrays are returned whole
	after, err := v.items.next(v.opts.deadline())
	if objects && errors.Is(err, io.EOF) {
		v.arrays = SplitArrays
		v.err = err
		if first.end {
			v.opts.Warn(problem(0, SetArrays, "the input is an empty JSON array; there is nothing to read"))
		}
		return
	}
	v.queue = []item{{text: whole}}
	switch {
	case err == nil:
		v.queue = append(v.queue, after)
		return
	case !errors.Is(err, errIdle):
		v.err = err
	}
	v.opts.Warn(problem(0, SetArrays, "the input is a JSON array; reading it as one value"))
}

// collect reads the rest of the input's first JSON array, without a time limit, and reports whether
// all its elements are objects. Object elements are also queued individually. If they exceed the
// look-ahead limit, whole is nil.
func (v *Values) collect(it item) (whole []byte, objects bool, err error) {
	for whole, objects = []byte("["), true; !it.end; {
		whole = append(append(whole, it.text...), ',')
		if objects = objects && it.text[0] == '{'; objects {
			v.queue = append(v.queue, it)
		}
		switch {
		case objects && len(whole) > LookAheadBytes:
			return nil, true, nil
		case !objects && len(whole) > v.opts.MaxRecord:
			return nil, false, oversized(0, SetArrays, "a JSON array", v.opts.MaxRecord)
		}
		if it, err = v.items.next(nil); err != nil {
			return nil, false, err
		}
	}
	return append(bytes.TrimSuffix(whole, []byte(",")), ']'), objects, nil
}

// read returns the next JSON item. It descends into top-level arrays unless the policy is to keep
// them whole.
func (v *Values) read() (item, error) {
	v.src.read = 0
	more := v.dec.More()
	if !v.inArray && more && v.peek() == '[' && (v.arrays == SplitArrays || v.arrays == AutoArrays && !v.opened) {
		if _, err := v.dec.Token(); err != nil {
			return item{}, err
		}
		v.inArray = true
		more = v.dec.More()
	}
	v.opened = true
	if !v.inArray {
		return v.readWhole()
	}
	var it item
	var err error
	v.lacksComma = more && v.wantsComma && v.peek() != ','
	v.wantsComma = more
	if more {
		it, err = v.readWhole()
		it.element = true
	} else {
		_, err = v.dec.Token()
		err = v.explain(err)
		v.inArray = false
		it.end = true
	}
	if errors.Is(err, io.EOF) {
		err = problem(0, NoRemedy, "the input ends inside a JSON array")
	}
	return it, err
}

func (v *Values) readWhole() (item, error) {
	v.src.read = 0
	var raw json.RawMessage
	if err := v.dec.Decode(&raw); err != nil {
		return item{}, v.explain(err)
	}
	var text bytes.Buffer
	err := json.Compact(&text, raw)
	return item{text: text.Bytes()}, err
}

// peek returns the first byte of the next token, after More has buffered it.
func (v *Values) peek() byte {
	var b [1]byte
	for r := v.dec.Buffered(); ; {
		if n, _ := r.Read(b[:]); n == 0 || b[0] > ' ' {
			return b[0]
		}
	}
}
