package cert

import (
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"strings"
)

// keywords maps OIDs to the attribute names that Java uses in RFC 2253 format. Other attributes are
// written as their OID and hex-encoded value.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.10": "O", "2.5.4.11": "OU",
	"2.5.4.9":                    "STREET",
	"0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.1": "UID",
}

// A distinguished name is a sequence of sets of attributes, whose values keep their raw encoding.
// encoding/asn1 recognizes a set by the suffix SET in its type name.
type (
	attribute struct {
		Type  asn1.ObjectIdentifier
		Value asn1.RawValue
	}
	attributeSET []attribute
)

// distinguishedName formats a certificate's subject as Java does (RFC 2253, last attribute first),
// because mapping rules, ACLs and quotas are written for that format.
func distinguishedName(der []byte) (string, error) {
	var sets []attributeSET
	rest, err := asn1.Unmarshal(der, &sets)
	if err != nil || len(rest) > 0 {
		return "", errors.Join(errors.New("cannot parse the certificate's subject"), err)
	}
	var out strings.Builder
	for i := len(sets) - 1; i >= 0; i-- {
		for j, a := range sets[i] {
			switch {
			case j > 0:
				out.WriteByte('+')
			case i < len(sets)-1:
				out.WriteByte(',')
			}
			out.WriteString(a.String())
		}
	}
	return out.String(), nil
}

func (a attribute) String() string {
	var v any
	key := a.Type.String()
	if _, err := asn1.Unmarshal(a.Value.FullBytes, &v); err == nil && keywords[key] != "" {
		if text, ok := v.(string); ok {
			return keywords[key] + "=" + escape(text)
		}
	}
	return key + "=#" + hex.EncodeToString(a.Value.FullBytes)
}

// escape escapes the characters that are special in an RFC 2253 attribute value.
func escape(s string) string {
	var out strings.Builder
	for i, r := range s {
		if strings.ContainsRune(`,=+<>#;"\`, r) || r == ' ' && (i == 0 || i == len(s)-1) {
			out.WriteByte('\\')
		}
		out.WriteRune(r)
	}
	return out.String()
}
