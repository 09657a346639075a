package cert

import (
	"crypto/x509"
	"errors"
	"math"
)

const (
	tagInteger     = 0x02
	tagBitString   = 0x03
	tagOID         = 0x06
	tagSequence    = 0x30
	bitConstructed = 0x20

	maxDepth = 32 // maximum nesting depth of ASN.1 elements
)

var errBER = errors.New("malformed ASN.1")

// element is an ASN.1 value in BER. Package encoding/asn1 reads only DER, but Bouncy Castle and NSS
// write PKCS#12 with indefinite lengths and chunked strings. The accessors return zero values for
// missing elements, so callers can chain them and check only the final result.
type element struct {
	tag      byte
	raw      []byte    // the whole encoding
	content  []byte    // content bytes of a primitive element
	children []element // child elements of a constructed element
}

// parseBER parses the first element of b and ignores what follows. The result refers to b.
func parseBER(b []byte) (element, error) { return parseElement(b, 0) }

func parseElement(b []byte, depth int) (element, error) {
	if len(b) < 2 || b[0]&0x1f == 0x1f || depth > maxDepth {
		return element{}, errBER
	}
	e := element{tag: b[0]}
	length := int64(b[1])
	at := 2
	indefinite := b[1] == 0x80
	if b[1] > 0x80 {
		if at += int(b[1] & 0x7f); at > min(6, len(b)) {
			return element{}, errBER
		}
		length = 0
		for _, digit := range b[2:at] {
			length = length<<8 | int64(digit)
		}
	}
	if indefinite && e.tag&bitConstructed == 0 || !indefinite && length > int64(len(b)-at) {
		return element{}, errBER
	}
	if !indefinite {
		b = b[:at+int(length)]
	}
	if e.tag&bitConstructed == 0 {
		e.raw = b
		e.content = b[at:]
		return e, nil
	}
	for at < len(b) || indefinite {
		if indefinite && len(b)-at >= 2 && b[at] == 0 && b[at+1] == 0 {
			at += 2
			break
		}
		child, err := parseElement(b[at:], depth+1)
		if err != nil {
			return element{}, err
		}
		e.children = append(e.children, child)
		at = at + len(child.raw)
	}
	e.raw = b[:at]
	return e, nil
}

func (e element) at(i int) element {
	if i >= len(e.children) {
		return element{}
	}
	return e.children[i]
}

// octets returns the content of an ASN.1 string, joining its chunks. If e wraps a string, it
// returns the content of that string.
func (e element) octets() []byte {
	if e.tag&bitConstructed == 0 {
		return e.content
	}
	var all []byte
	for _, chunk := range e.children {
		all = append(all, chunk.octets()...)
	}
	return all
}

// oid returns an object identifier in dotted form, or "".
func (e element) oid() string {
	var oid x509.OID
	if e.tag != tagOID || len(e.content) > 64 || oid.UnmarshalBinary(e.content) != nil {
		return ""
	}
	return oid.String()
}

// count returns the value of a non-negative ASN.1 integer, capped at math.MaxInt32, or 0 if e is
// not such an integer.
func (e element) count() int {
	if e.tag != tagInteger || len(e.content) == 0 || e.content[0] >= 0x80 {
		return 0
	}
	var n int64
	for _, digit := range e.content {
		n = min(n<<8|int64(digit), math.MaxInt32)
	}
	return int(n)
}
