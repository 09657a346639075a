package s3

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/change"
)

// A record can have a stand-in, such as null for NaN, and the exact value in a header, which query engines do not see.
// This file gives objects the exact values. In JSON they replace the stand-ins, which the index keeps for the source.
// A record for Avro or Parquet waits with its exact values until the upload, when widen.go chooses the columns' types.

const (
	// standInsHeader exists only in an index. It has the form of the header of exact values, with the JSON of stand-ins.
	standInsHeader = "__ottla.stand.ins"
	// documentName names the struct whose only field has the JSON of a key or a value without a schema.
	documentName = "ottla.s3.Document"
	// cellsFlag marks the length of a frame that has the cells of the record in the next frame.
	cellsFlag = 1 << 31
)

// A cell is the exact value of a field.
type cell struct {
	path []int // the positions of the fields that lead to it
	text string
	// finer has the microseconds that the field's milliseconds lack, or one of the next constants.
	finer int64
}

const (
	needsText    = -1 // the field's type cannot hold the value
	isEquivalent = -2 // the field has the same quantity
)

// encodeValue is encode for the value of a record. It also returns the stand-ins that the result lacks.
func (f *fileFormat) encodeValue(r *connect.SinkRecord, s *connect.Schema, value any) (part encoded, err error) {
	part.format = f
	var exacts change.Exacts
	if f.isExact {
		if exacts, err = logical.Exacts(&r.Record); err != nil {
			return part, err
		}
	}
	if s == nil && f.isContainer() {
		part.layout, part.data, part.standIns, err = f.encodeDocument(value, exacts)
		return part, err
	}
	if part.layout, part.data, err = f.encode(s, value); err != nil || exacts == nil {
		return part, err
	}
	if !f.isContainer() {
		part.data, part.standIns = logical.PutExacts(part.data, exacts)
		return part, nil
	}
	frame := []byte{0, 0, 0, 0}
	for _, e := range exacts {
		switch c, found := cellOf(s, value, e, exacts); {
		case found && len(c.path) == 0 && c.finer == needsText:
			return part, errors.New("the value's type cannot hold its exact value, and only a field of a struct can " +
				"become text; wrap the value with the HoistField transform, or use JsonFormat")
		case found:
			frame = c.append(frame)
			part.hasCells = true
		}
	}
	if part.hasCells {
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4)|cellsFlag)
		part.data = append(frame, part.data...)
	}
	return part, nil
}

// encodeDocument encodes a value without a schema for a container. Columns that were inferred from the records would
// differ from object to object, so it is one column of JSON.
func (f *fileFormat) encodeDocument(value any, exacts change.Exacts) (*layout, []byte, change.Exacts, error) {
	if f.document == nil {
		f.document = &connect.Schema{
			Type:   connect.TypeStruct,
			Name:   documentName,
			Fields: []connect.Field{{Name: "document", Schema: &connect.Schema{Type: connect.TypeString}}},
		}
	}
	text, err := f.json.Append(nil, nil, value)
	if err != nil {
		return nil, nil, nil, err
	}
	text, standIns := logical.PutExacts(text, exacts)
	l, data, err := f.encode(f.document, &connect.Struct{Schema: f.document, Values: []any{string(text)}})
	return l, data, standIns, err
}

// cellOf returns the cell for e, which is one of a value's exact values.
func cellOf(s *connect.Schema, value any, e change.Exact, all change.Exacts) (c cell, found bool) {
	for depth, name := range e.Path {
		row, isStruct := value.(*connect.Struct)
		if !isStruct || row == nil || s.Name == "io.confluent.connect.avro.Union" {
			// A member of a map or a union has no column of its own, so the whole field becomes JSON.
			text, err := convert.AppendJSON(nil, s, value)
			text, standIns := logical.PutExacts(text, all.Below(e.Path[:depth]...))
			return cell{c.path, string(text), needsText}, err == nil && standIns != nil
		}
		i := s.Index(name)
		if i < 0 {
			return c, false
		}
		c.path = append(c.path, i)
		s = s.Fields[i].Schema
		value = row.Values[i]
	}
	c.text = e.Text
	c.finer = needsText
	if e.Equivalent {
		c.finer = isEquivalent
	} else if t, isTime := value.(time.Time); isTime && s.Name != connect.DateName {
		if finer, ok := logical.FinerPart(t.UnixMilli(), e.Text); ok && finer%time.Microsecond == 0 {
			c.finer = finer.Microseconds()
		}
	}
	return c, true
}

func (c cell) append(dst []byte) []byte {
	dst = binary.AppendVarint(dst, int64(len(c.path)))
	for _, i := range c.path {
		dst = binary.AppendVarint(dst, int64(i))
	}
	return appendAvroBytes(binary.AppendVarint(dst, c.finer), c.text)
}

func readCells(frame []byte) (cells []cell) {
	for in := (avroData{rest: frame}); len(in.rest) > 0; {
		c := cell{path: make([]int, in.long())}
		for i := range c.path {
			c.path[i] = int(in.long())
		}
		c.finer = in.long()
		c.text = string(in.take(in.long()))
		cells = append(cells, c)
	}
	return cells
}

// takeStandIns removes standInsHeader from the headers of an entry of the index, and returns its content.
func takeStandIns(headers any) (_ any, standIns change.Exacts, err error) {
	list, _ := headers.([]any)
	i := slices.IndexFunc(list, func(h any) bool {
		name, _ := field(h, "key")
		return name == any(standInsHeader)
	})
	if i < 0 {
		return headers, nil, nil
	}
	value, _ := field(list[i], "value")
	text, _ := value.([]byte)
	standIns, err = change.ParseExacts(text)
	return slices.Delete(list, i, i+1), standIns.Below(change.InValue), err
}

// withStandIns gives lines of JSON the stand-ins of the current record.
func (rs *readers) withStandIns(next pieces) pieces {
	return func(size int64) ([]byte, error) {
		line, err := next(size)
		return logical.PutStandIns(line, rs.standIns), err
	}
}

// withoutDocuments reverses encodeDocument.
func (rs *readers) withoutDocuments(read entries) entries {
	return func(size int64) (*connect.Schema, any, error) {
		schema, value, err := read(size)
		if err != nil || schema == nil || schema.Name != documentName {
			return schema, value, err
		}
		document, _ := field(value, "document")
		text, _ := document.(string)
		if value, err = convert.ParseJSON(logical.PutStandIns([]byte(text), rs.standIns)); err != nil {
			return nil, nil, malformedError{err}
		}
		return nil, value, nil
	}
}
