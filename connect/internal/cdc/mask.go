package cdc

import (
	"crypto/md5"  //nolint:gosec // users choose the algorithm of a mask
	"crypto/sha1" //nolint:gosec // as above
	"crypto/sha256"
	"crypto/sha3"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"ottla.dev/ottla/connect"
)

// Masks keep sensitive or long values out of topics. A mask's parameters are part of its property's name:
// column.mask.with.8.chars=public.users.password replaces that column with eight asterisks. Other masks hash or
// truncate values. The results match Debezium's byte for byte, so that hashes written before and after a migration can
// still be joined.

// maxMaskLength bounds the value that column.mask.with.N.chars creates.
const maxMaskLength = 1 << 20

// mask hides or shortens the values of columns.
type mask struct {
	columns    Patterns
	truncate   bool
	length     int
	newHash    func() hash.Hash
	salt       string
	serialized bool // the hash covers Java's serialization of the string, not its UTF-8
}

// MasksColumn reports whether a mask hides the values of a column. A truncation does not count.
func (s *Settings) MasksColumn(id TableID, column string) bool {
	name := id.String() + "." + column
	return slices.ContainsFunc(s.masks, func(m mask) bool { return !m.truncate && m.columns.Match(name) })
}

// parseMask parses a property's name. ok reports whether the property is a mask, even if it is invalid.
func parseMask(name string) (m mask, ok bool, err error) {
	if rest, ok := strings.CutPrefix(name, "column.mask.hash."); ok {
		rest, v2 := strings.CutPrefix(rest, "v2.")
		algorithm, salt, _ := strings.Cut(rest, ".with.salt.")
		m = mask{newHash: hashByName(algorithm), salt: salt, serialized: !v2}
		if m.newHash == nil || salt == "" {
			err = errors.New(
				"the name must end in ALGORITHM.with.salt.SALT, with one of the algorithms MD5, SHA-1, SHA-224, " +
					"SHA-256, SHA-384, SHA-512, SHA3-256 and SHA3-512")
		}
		return m, true, err
	}
	rest, ok := strings.CutPrefix(name, "column.mask.with.")
	if !ok {
		if rest, m.truncate = strings.CutPrefix(name, "column.truncate.to."); !m.truncate {
			return m, false, nil
		}
	}
	rest, ok = strings.CutSuffix(rest, ".chars")
	m.length, err = strconv.Atoi(rest)
	if !ok || err != nil || m.length < 0 || m.length > maxMaskLength && !m.truncate {
		return m, true, fmt.Errorf("the name must end in N.chars, where N is a length from 0 to %d", maxMaskLength)
	}
	return m, true, nil
}

func hashByName(name string) func() hash.Hash {
	return map[string]func() hash.Hash{
		"MD5":     md5.New,
		"SHA":     sha1.New,
		"SHA1":    sha1.New,
		"SHA224":  sha256.New224,
		"SHA256":  sha256.New,
		"SHA384":  sha512.New384,
		"SHA512":  sha512.New,
		"SHA3256": func() hash.Hash { return sha3.New256() }, "SHA3512": func() hash.Hash { return sha3.New512() },
	}[strings.ReplaceAll(strings.ToUpper(name), "-", "")]
}

// apply marks the schema of a column and returns the function that changes its values, or nil.
func (m mask) apply(c Column, schema *connect.Schema) func(any) any {
	if m.truncate {
		// The column's declared length already guarantees the limit.
		if c.Length >= 0 && c.Length <= m.length {
			return nil
		}
		schema.Parameters = append(schema.Parameters, connect.Parameter{
			Name:  "truncateLength",
			Value: strconv.Itoa(m.length),
		})
		if schema.Type != connect.TypeString && schema.Type != connect.TypeBytes || schema.Name == connect.DecimalName {
			return nil // truncate would not change the value, which therefore keeps its exact value
		}
		return func(v any) any { return truncate(v, m.length) }
	}
	schema.Parameters = append(schema.Parameters, connect.Parameter{Name: "masked", Value: "true"})
	if !c.Character {
		return nil
	}
	if m.newHash == nil {
		var stars any = strings.Repeat("*", m.length)
		return func(any) any { return stars }
	}
	return func(v any) any {
		text, ok := v.(string)
		if !ok {
			return nil
		}
		data := []byte(m.salt + text)
		if m.serialized {
			data = appendSerialized(data[:len(m.salt)], text)
		}
		h := m.newHash()
		h.Write(data)
		text = hex.EncodeToString(h.Sum(nil))
		// Shorten the hash so that it fits a column of the same length.
		if c.Length > 0 {
			return text[:min(len(text), c.Length)]
		}
		return text
	}
}

// truncate shortens bytes to a length in bytes, and a string to a length in UTF-16 code units. As in Java, a split
// surrogate pair becomes "?".
func truncate(v any, length int) any {
	switch v := v.(type) {
	case []byte:
		return v[:min(len(v), length)]
	case string:
		for i, r := range v {
			if length == 0 {
				return v[:i]
			}
			if length -= utf16.RuneLen(r); length < 0 {
				return v[:i] + "?"
			}
		}
	}
	return v
}

// appendSerialized appends a stream of Java's object serialization that holds one string.
func appendSerialized(dst []byte, text string) []byte {
	var data []byte // modified UTF-8
	for _, u := range utf16.Encode([]rune(text)) {
		switch {
		case u > 0 && u < 0x80:
			data = append(data, byte(u))
		case u < 0x800:
			data = append(data, 0xc0|byte(u>>6), 0x80|byte(u&0x3f))
		default:
			data = append(data, 0xe0|byte(u>>12), 0x80|byte(u>>6&0x3f), 0x80|byte(u&0x3f))
		}
	}
	// The stream's magic number and version precede TC_STRING (0x74) or TC_LONGSTRING (0x7c).
	dst = append(dst, 0xac, 0xed, 0, 5)
	if len(data) > math.MaxUint16 {
		return append(binary.BigEndian.AppendUint64(append(dst, 0x7c), uint64(len(data))), data...)
	}
	return append(binary.BigEndian.AppendUint16(append(dst, 0x74), uint16(len(data))), data...)
}
