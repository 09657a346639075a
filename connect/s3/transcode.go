package s3

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"io"
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/schema/format"
)

// This file applies a widening to records in Avro's encoding, and reverses it.

const (
	microsPerMilli = 1000
	maxAvroDepth   = 10_000 // bounds the stack for a damaged record of a recursive schema
	floatBytes     = 4
	doubleBytes    = 8
)

// avroData reads Avro's encoding. After the first error, reads return zeros.
type avroData struct {
	rest []byte
	err  error
}

func (in *avroData) fail(err error) {
	in.err = cmp.Or(in.err, err)
	in.rest = nil
}

func (in *avroData) long() int64 {
	n, size := binary.Varint(in.rest)
	if size <= 0 {
		in.fail(errInvalidAvro)
		return 0
	}
	in.rest = in.rest[size:]
	return n
}

func (in *avroData) take(n int64) []byte {
	if n < 0 || n > int64(len(in.rest)) {
		in.fail(errInvalidAvro)
		return nil
	}
	data := in.rest[:n]
	in.rest = in.rest[n:]
	return data
}

type direction int

const (
	surveying direction = iota // adds the columns that need text to the widening
	toObject
	fromObject
)

// A transcoder copies records, and changes the values of widened types.
type transcoder struct {
	avroData
	w         *widening
	root      *format.Avro // the schema of the records
	direction direction
	out       []byte
	depth     int

	times    map[*format.Avro]bool      // the types that get microseconds
	printers map[*format.Avro][]printer // for each field of a record; nil unless the field becomes text

	// The other results of a survey.
	overflows bool     // a timestamp has no microseconds in 64 bits
	finer     []column // the fields that need microseconds
}

func newTranscoder(w *widening, root *format.Avro, d direction) *transcoder {
	t := &transcoder{w: w, root: root, direction: d}
	t.times = map[*format.Avro]bool{}
	t.printers = map[*format.Avro][]printer{}
	eachType(root, map[*format.Avro]bool{}, func(a *format.Avro) {
		if w.Micros && isMillis(a) {
			t.times[a] = true
		}
		for i, f := range a.Fields {
			var toText printer
			if d != surveying && slices.Contains(w.Texts, column{a.Name, i}) {
				toText = newPrinter(f.Type)
			}
			t.printers[a] = append(t.printers[a], toText)
		}
	})
	return t
}

// record appends the first record of data to t.out.
func (t *transcoder) record(data []byte, cells []cell) error {
	t.avroData = avroData{rest: data}
	t.value(t.root, cells)
	return t.err
}

func (t *transcoder) copyLong() int64 {
	n := t.long()
	t.out = binary.AppendVarint(t.out, n)
	return n
}

func (t *transcoder) copyBytes(n int64) { t.out = append(t.out, t.take(n)...) }

// value copies a value. The paths of the cells start at it.
func (t *transcoder) value(a *format.Avro, cells []cell) {
	switch a.Type {
	case "null":
	case "boolean":
		t.copyBytes(1)
	case "float":
		t.copyBytes(floatBytes)
	case "double":
		t.copyBytes(doubleBytes)
	case "fixed":
		t.copyBytes(int64(a.Size))
	case "string", "bytes":
		t.copyBytes(t.copyLong())
	case "union":
		if i := t.copyLong(); i >= 0 && i < int64(len(a.Branches)) {
			t.value(a.Branches[i], cells)
		} else {
			t.fail(errInvalidAvro)
		}
	case "array", "map":
		t.blocks(a)
	case "record":
		t.fields(a, cells)
	default:
		if len(a.Props) > 0 && t.times[a] {
			t.time(cells)
		} else {
			t.copyLong()
		}
	}
}

func (t *transcoder) blocks(a *format.Avro) {
	for n := t.copyLong(); n != 0; n = t.copyLong() {
		if n < 0 { // the sink writes no sizes of blocks
			t.fail(errInvalidAvro)
		}
		// An element that has no bytes is followed only by such elements.
		for left := -1; n > 0 && len(t.rest) != left; n-- {
			left = len(t.rest)
			if a.Type == "map" {
				t.copyBytes(t.copyLong())
			}
			t.value(a.Elem, nil)
		}
	}
}

func (t *transcoder) time(cells []cell) {
	n := t.long()
	if t.direction == fromObject {
		finer := (n%microsPerMilli + microsPerMilli) % microsPerMilli
		t.out = binary.AppendVarint(t.out, (n-finer)/microsPerMilli)
		return
	}
	t.overflows = t.overflows || n >= math.MaxInt64/microsPerMilli || n < math.MinInt64/microsPerMilli
	n *= microsPerMilli
	if len(cells) > 0 {
		n += max(cells[0].finer, 0)
	}
	t.out = binary.AppendVarint(t.out, n)
}

func (t *transcoder) fields(a *format.Avro, cells []cell) {
	if t.depth++; t.depth > maxAvroDepth {
		t.fail(errInvalidAvro)
	}
	for i, toText := range t.printers[a] {
		if t.err != nil {
			break
		}
		var own *cell
		var below []cell
		for _, c := range cells {
			if len(c.path) > 0 && c.path[0] == i {
				below = append(below, cell{c.path[1:], c.text, c.finer})
				if len(c.path) == 1 {
					own = &below[len(below)-1]
				}
			}
		}
		switch {
		case t.direction == surveying && own != nil:
			t.survey(column{a.Name, i}, own)
		case toText != nil && t.direction == toObject:
			t.text(toText, own)
		case toText != nil && t.long() != 0:
			t.take(t.long())
		}
		t.value(a.Fields[i].Type, below)
	}
	t.depth--
}

func (t *transcoder) survey(at column, c *cell) {
	if c.finer == needsText {
		t.w.addText(at)
	} else if c.finer >= 0 && !slices.Contains(t.finer, at) {
		t.finer = append(t.finer, at)
	}
}

// text writes the text of the next value, and does not consume that.
func (t *transcoder) text(toText printer, exact *cell) {
	if exact != nil {
		t.out = appendAvroBytes(binary.AppendVarint(t.out, 1), exact.text)
		return
	}
	switch text, err := toText(t.rest); {
	case err != nil:
		t.fail(err)
	case text == nil:
		t.out = binary.AppendVarint(t.out, 0)
	default:
		t.out = appendAvroBytes(binary.AppendVarint(t.out, 1), text)
	}
}

// reader returns the transcoded records of a stream, each after its length.
func (t *transcoder) reader(records io.Reader) io.Reader {
	return &transcodedReader{t: t, in: bufio.NewReaderSize(records, blockBytes)}
}

type transcodedReader struct {
	t             *transcoder
	in            *bufio.Reader
	length        [4]byte
	frame, unread []byte
}

func (r *transcodedReader) Read(p []byte) (int, error) {
	var cells []cell
	for len(r.unread) == 0 {
		if _, err := io.ReadFull(r.in, r.length[:]); err != nil {
			return 0, err
		}
		length := binary.BigEndian.Uint32(r.length[:])
		size := int(length &^ cellsFlag)
		r.frame = slices.Grow(r.frame[:0], size)[:size]
		if _, err := io.ReadFull(r.in, r.frame); err != nil {
			return 0, err
		}
		if length&cellsFlag != 0 {
			cells = readCells(r.frame)
			continue
		}
		r.t.out = append(r.t.out[:0], 0, 0, 0, 0)
		if err := r.t.record(r.frame, cells); err != nil {
			return 0, err
		}
		r.unread = r.t.out
		binary.BigEndian.PutUint32(r.unread, uint32(len(r.unread)-4))
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
