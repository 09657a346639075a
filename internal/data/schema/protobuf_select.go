package schema

import (
	"cmp"
	"time"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// protoSelector reads the fields that a decode.Selection needs. It validates the other fields as protoReader does.
type protoSelector struct {
	protoReader
	selection *decode.Selection
}

// A messageFinder returns the type of the message that follows a schema ID, and the message.
type messageFinder func(data []byte) (*protoMessage, []byte, error)

func (c *protoCodec) newSelector(selection *decode.Selection, find messageFinder) decode.Selector {
	s := &protoSelector{protoReader{workspace: new(workspace), codec: c}, selection}
	return func(data []byte) bool {
		m, body, err := find(data)
		if err != nil {
			return false
		}
		s.reset()
		s.data = body
		p := selection.PickOf(m.schema)
		item, err := s.whole()
		if p == nil || err != nil {
			return false
		}
		if p.NeedsValue() {
			text, err := s.appendMessage(selection.Buffer(), m, m.schema, item, 0)
			if err != nil {
				return false
			}
			selection.SetText(p, text)
			if len(p.Picked) == 0 {
				return true
			}
		}
		// An empty list is a level of JSON, but has no bytes that could be checked. So the depth has one level to spare.
		return s.pickFields(m, item, p, 1) == nil
	}
}

// pickFields reads the picked and the checked fields of a message in the object form. The pick may be nil.
func (s *protoSelector) pickFields(m *protoMessage, item protoItem, p *decode.Pick, depth int) error {
	frame, err := s.open(m, item, keepsPicked, p, depth)
	if err != nil {
		return err
	}
	for i := 0; p != nil && i < len(p.Picked) && err == nil; i++ {
		field := p.Picked[i]
		err = s.pickField(m.fields[field], frame, p.Fields[field], depth+1)
	}
	if err == nil {
		err = s.checkUnpicked(m, frame, p, depth)
	}
	s.close(frame)
	return err
}

func (s *protoSelector) checkUnpicked(m *protoMessage, frame protoFrame, p *decode.Pick, depth int) (err error) {
	for _, f := range m.checked {
		if first, isSet := s.first(frame, f.index); err == nil && p.Field(f.index) == nil && (isSet || !f.hasPresence) {
			err = s.check(f, first, isSet, depth+1)
		}
	}
	return err
}

// appendElements appends a list of messages in the object form with only their picked fields.
func (s *protoSelector) appendElements(
	dst []byte, m *protoMessage, first protoItem, p *decode.Pick, depth int,
) ([]byte, error) {
	dst = append(dst, '[')
	for item := range s.each(first) {
		frame, err := s.open(m, item, keepsPicked, p, depth)
		if err != nil {
			return nil, err
		}
		dst = append(dst, '{')
		for _, i := range p.Picked {
			if dst, err = s.appendMember(dst, m.fields[i], frame, depth); err != nil {
				return nil, err
			}
		}
		dst = append(closeWith(dst, '}'), ',')
		if err := cmp.Or(s.checkUnpicked(m, frame, p, depth), decode.CheckLimits(dst, 0)); err != nil {
			return nil, err
		}
		s.close(frame)
	}
	return closeWith(dst, ']'), nil
}

func (s *protoSelector) pickField(f *protoField, frame protoFrame, p *decode.Pick, depth int) error {
	first, isSet := s.first(frame, f.index)
	if !isSet && f.hasPresence {
		s.selection.Set(p, value.Value{})
		return nil
	}
	if p.NeedsValue() {
		if v, ok := s.scalar(f, first, depth); ok {
			s.selection.Set(p, v)
			return nil
		}
		var text []byte
		var err error
		if p.Elements != nil && isSet && f.isList && f.message.forms[typedStyle] == objectForm {
			text, err = s.appendElements(s.selection.Buffer(), f.message, first, p.Elements, depth+1)
		} else {
			text, err = s.appendField(s.selection.Buffer(), f, first, isSet, depth)
		}
		if err != nil {
			return err
		}
		s.selection.SetText(p, text)
		if len(p.Picked) == 0 {
			return nil
		}
	}
	return s.pickFields(f.message, first, p, depth)
}

// scalar returns the value of a field without the detour through text. It reports false if appendField must convert the
// field, which also has the errors.
func (s *protoSelector) scalar(f *protoField, item protoItem, depth int) (v value.Value, ok bool) {
	schema := f.schema
	if f.isList || f.isMap {
		return v, false
	}
	if m := f.message; m != nil {
		form := m.forms[typedStyle]
		if form != wrapperForm && form != timestampForm {
			return v, false
		}
		frame, err := s.open(m, item, keepsAll, nil, depth)
		defer s.close(frame)
		if err != nil {
			return v, false
		}
		if form == timestampForm {
			seconds, nanos, inRange := s.timestampIn(frame)
			return value.TimeMicros(time.Unix(seconds, nanos).UnixMicro()), inRange
		}
		f = m.fields[0]
		item, _ = s.first(frame, 0)
	}
	v, converts := s.stored(f, item)
	if !converts {
		return v, v.N >= 0 || !f.isUnsigned64()
	}
	v, err := schema.Convert(v)
	return v, err == nil
}

// check reads a checked field that is not picked, only to learn whether it is valid.
func (s *protoSelector) check(f *protoField, first protoItem, isSet bool, depth int) (err error) {
	isStruct := f.message != nil && !f.isMap && f.schema.IsStruct()
	switch {
	case isStruct && !f.isList:
		return s.pickFields(f.message, first, nil, depth)
	case isStruct && isSet:
		for item := range s.each(first) {
			if err := s.pickFields(f.message, item, nil, depth+1); err != nil {
				return err
			}
		}
		return nil
	}
	if _, ok := s.scalar(f, first, depth); !ok {
		s.out, err = s.appendField(s.out[:0], f, first, isSet, depth)
	}
	return err
}
