package textfile

import (
	"bytes"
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
	src    jsonStream
	items  ahead[item]
	queue  []item // records read during the look-ahead and not yet returned
	err    error  // error to return once queue is empty

	// The following fields are accessed only by the read method.
	inArray    bool
	opened     bool // an array or a value has been read
	wantsComma bool // an element of the current array has been read
}

// item is a value, an element of an array, or the end of an array.
type item struct {
	text    []byte
	element bool
	end     bool
}

// NewValues returns a reader of the JSON values of src. It reads nothing yet.
func NewValues(src io.Reader, o Options, arrays Arrays) (*Values, error) {
	o = o.withDefaults()
	d, err := newDecoder(src, o)
	if err != nil {
		return nil, err
	}
	v := &Values{opts: o, arrays: arrays, src: jsonStream{src: d, limit: o.MaxRecord}}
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
	if !v.inArray && (v.arrays == SplitArrays || v.arrays == AutoArrays && !v.opened) {
		if first, _ := v.src.peek(); first == '[' { // readWhole reports an error
			v.src.take()
			v.inArray = true
			v.wantsComma = false
		}
	}
	v.opened = true
	if !v.inArray {
		return v.readWhole()
	}
	it, err := v.readElement()
	if errors.Is(err, io.EOF) {
		err = problem(0, NoRemedy, "the input ends inside a JSON array")
	}
	return it, err
}

// readElement returns the next element of the current array, or its end.
func (v *Values) readElement() (item, error) {
	switch next, err := v.src.peek(); {
	case err != nil:
		return item{}, err
	case next == ']':
		v.src.take()
		v.inArray = false
		return item{end: true}, nil
	case !v.wantsComma:
	case next == ',':
		v.src.take()
	case next == '}':
		return item{}, v.src.invalid("invalid character '}' after array element", 0)
	default:
		return item{}, v.src.invalid("expected comma after array element", 0)
	}
	v.wantsComma = true
	text, err := v.src.value()
	return item{text: text, element: true}, err
}

func (v *Values) readWhole() (item, error) {
	text, err := v.src.value()
	return item{text: text}, err
}
