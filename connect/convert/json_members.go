package convert

import (
	"bytes"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cache"
)

// maxSourceText is the size of the largest source block that is kept for the next record.
const maxSourceText = 1024

// structText is what the encoder or the decoder keeps for the schema of a struct.
type structText struct {
	names []string // the text before each value, such as `,"price":`

	// All change events of a table's snapshot have the same struct in the field "source", which often has more fields
	// than the row. Values are immutable, so the latest such struct is kept with its text, and is converted only once.
	sourceField int // -1 if there is none
	source      *connect.Struct
	sourceText  []byte
}

type memberCache struct {
	cache.Cache[*connect.Schema, *structText]
}

func (c *memberCache) of(s *connect.Schema) *structText {
	if m := c.Entries[s]; m != nil {
		return m
	}
	m := &structText{names: make([]string, len(s.Fields)), sourceField: s.Index("source")}
	size := 0
	if m.sourceField >= 0 {
		size = 4 * maxSourceText
	}
	for i, f := range s.Fields {
		m.names[i] = string(append(AppendJSONString(comma(nil, i), f.Name), ':'))
		size += 2*len(m.names[i]) + 200
	}
	c.Put(s, m, size)
	return m
}

func (m *structText) keepSource(value any, text []byte) {
	if source, isStruct := value.(*connect.Struct); isStruct && len(text) <= maxSourceText && text[0] == '{' {
		m.source = source
		m.sourceText = append(m.sourceText[:0], text...)
	}
}

// orderedMembers reads the members of a struct for as long as they are written as the converter writes them: in the
// order of the schema, and without white space. It returns their number.
func (r *reader) orderedMembers(v *connect.Struct) (_ int, err error) {
	if r.members == nil {
		return 0, nil
	}
	m := r.members.of(v.Schema)
	for i, name := range m.names {
		start := r.pos + len(name)
		if start > len(r.data) || string(r.data[r.pos:start]) != name {
			return i, nil
		}
		r.pos = start
		// The payload's own members are at depth 2. A source block is never deeper.
		isSource := i == m.sourceField && r.depth <= 2
		if isSource && m.source != nil && bytes.HasPrefix(r.data[start:], m.sourceText) {
			v.Values[i] = m.source
			r.pos += len(m.sourceText)
			continue
		}
		f := &v.Schema.Fields[i]
		if v.Values[i], err = r.value(f.Schema); err != nil {
			return i, inField(f.Name, err)
		}
		if isSource {
			m.keepSource(v.Values[i], r.data[start:r.pos])
		}
	}
	return len(m.names), nil
}
