package schema

import (
	"encoding/binary"
	"math/bits"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// avroSelector reads the fields that a decode.Selection needs. Avro has no lengths of records, so it must step over each
// other value. It checks these values as avroReader does, and leaves a failure in err.
type avroSelector struct {
	avroReader
	selection *decode.Selection
}

func (n *avroNode) newSelector(selection *decode.Selection) decode.Selector {
	s := &avroSelector{avroReader{workspace: new(workspace)}, selection}
	return func(data []byte) bool {
		p := selection.PickOf(n.schema)
		if p == nil {
			return false
		}
		s.parts = s.parts[:0]
		s.data = data
		s.at = 0
		s.err = nil
		s.pick(n, p, 0)
		return s.err == nil && s.at == len(data)
	}
}

func (s *avroSelector) pick(n *avroNode, p *decode.Pick, depth int) {
	if n.kind == avroUnion {
		i := s.index(n)
		if i < 0 {
			return
		}
		n = n.children[i]
	}
	if p.NeedsValue() {
		start := s.at
		s.set(n, p, depth)
		if len(p.Picked) == 0 || s.err != nil {
			return
		}
		s.at = start // the query needs both a record and some of its fields
	}
	if n.kind != avroRecord || !s.mayNest(depth) { // an optional record may be null
		return
	}
	next := 0
	for _, i := range p.Picked {
		if i > next {
			s.skip(n.children[next:i], depth+1)
		}
		s.pick(n.children[i], p.Fields[i], depth+1)
		next = i + 1
	}
	s.skip(n.children[next:], depth+1)
}

func (s *avroSelector) set(n *avroNode, p *decode.Pick, depth int) {
	if n.kind == avroArray && p.Elements != nil {
		text := s.appendElements(s.selection.Buffer(), n, p.Elements, depth)
		if s.err == nil {
			s.selection.SetText(p, text)
		}
		return
	}
	if n.kind > avroUnion {
		if text, err := s.appendNested(s.selection.Buffer(), n, depth); err != nil {
			s.fail(err)
		} else {
			s.selection.SetText(p, text)
		}
		return
	}
	if v, err := n.schema.Convert(s.stored(n)); err != nil {
		s.fail(err)
	} else {
		s.selection.Set(p, v)
	}
}

// appendElements appends an array of records with only their picked fields.
func (s *avroSelector) appendElements(dst []byte, n *avroNode, p *decode.Pick, depth int) []byte {
	if !s.mayNest(depth + 1) {
		return nil
	}
	dst = append(dst, '[')
	var total int64
	for count := s.block(n, 0); count > 0; count = s.block(n, total) {
		total += count
		for ; count > 0 && s.err == nil; count-- {
			dst = append(s.appendPicked(dst, n.children[0], p, depth+1), ',')
			if len(dst) > decode.MaxBytes {
				s.fail(decode.CheckLimits(dst, 0))
			}
		}
	}
	return closeWith(dst, ']')
}

func (s *avroSelector) appendPicked(dst []byte, n *avroNode, p *decode.Pick, depth int) []byte {
	if n.kind == avroUnion {
		i := s.index(n)
		if i < 0 {
			return dst
		}
		n = n.children[i]
	}
	if n.kind != avroRecord { // an optional record may be null
		text, err := s.appendValue(dst, n, depth)
		if err != nil {
			s.fail(err)
		}
		return text
	}
	dst = append(dst, '{')
	next := 0
	for _, i := range p.Picked {
		s.skip(n.children[next:i], depth+1)
		text, err := s.appendValue(append(dst, n.labels[i]...), n.children[i], depth+1)
		if err != nil {
			s.fail(err)
			return dst
		}
		dst = text
		dst = append(dst, ',')
		next = i + 1
	}
	s.skip(n.children[next:], depth+1)
	return closeWith(dst, '}')
}

func (s *avroSelector) mayNest(depth int) bool {
	if depth >= value.MaxDepth {
		s.fail(decode.CheckLimits(nil, depth))
	}
	return s.err == nil
}

// skip steps over a value of each node.
func (s *avroSelector) skip(nodes []*avroNode, depth int) {
	for _, n := range nodes {
		if n.kind == avroUnion {
			i := s.index(n)
			if i < 0 {
				return
			}
			n = n.children[i]
		}
		if n.checked {
			s.check(n, depth)
			continue
		}
		switch n.kind {
		case avroNull:
		case avroInt, avroLong:
			if size := shortVarintSize(s.data, s.at); size > 0 {
				s.at += size
			} else {
				s.scalar(n)
			}
		case avroString, avroBytes:
			s.skipBytes()
		case avroDouble:
			s.take(8)
		case avroRecord:
			if s.mayNest(depth) && !n.isEmpty {
				s.skip(n.children, depth+1)
			}
		case avroArray, avroMap:
			s.skipItems(n, depth)
		default:
			s.scalar(n)
		}
	}
}

// shortVarintSize returns the size of a varint of up to four bytes, which is valid for any type, and otherwise 0.
func shortVarintSize(data []byte, at int) int {
	const continues = 0x80808080
	if at+4 > len(data) {
		return 0
	}
	ends := ^binary.LittleEndian.Uint32(data[at:]) & continues
	return (bits.TrailingZeros32(ends)/8 + 1) % 5
}

func (s *avroSelector) skipBytes() {
	// A length below 64 is one byte. Its highest bit would mean that more follow, and its lowest that it is negative.
	if s.at < len(s.data) && s.data[s.at]&0x81 == 0 {
		if end := s.at + 1 + int(s.data[s.at]>>1); end <= len(s.data) {
			s.at = end
			return
		}
	}
	s.take(s.long())
}

func (s *avroSelector) skipItems(n *avroNode, depth int) {
	if !s.mayNest(depth) {
		return
	}
	var total int64
	for count := s.block(n, 0); count > 0; count = s.block(n, total) {
		total += count
		if n.kind == avroArray && n.children[0].isEmpty {
			count = 1 // the items are all the same
		}
		for ; count > 0 && s.err == nil; count-- {
			if n.kind == avroMap {
				s.skipBytes()
			}
			s.skip(n.children, depth+1)
		}
	}
}

// check reads a value only to learn whether its logical type accepts it.
func (s *avroSelector) check(n *avroNode, depth int) {
	var err error
	if n.kind > avroUnion {
		s.out, err = s.appendNested(s.out[:0], n, depth)
	} else {
		_, err = n.schema.Convert(s.stored(n))
	}
	if err != nil {
		s.fail(err)
	}
}
