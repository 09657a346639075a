package function

import (
	"crypto/md5" //nolint:gosec // md5 is a function of SQL, and protects nothing here
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"hash"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

func binaryFunctions() []Signature {
	return []Signature{
		{Name: "octet_length", Params: params{Text}, Returns: "integer", Run: octets},
		{
			Name: "octet_length", Params: params{Binary}, Returns: "integer", Run: octets,
			Doc: "The number of bytes, also of text", Example: "octet_length('Zoë')", Result: "4",
		},
		{Name: "md5", Params: params{Text}, Returns: "text", Run: hashMD5},
		{
			Name: "md5", Params: params{Binary}, Returns: "text", Run: hashMD5,
			Doc: "The MD5 hash in hexadecimal", Example: "md5('a')", Result: "0cc175b9c0f1b6a831c399e269772661",
		},
		{Name: "sha224", Params: params{Binary}, Returns: "bytea", Run: hashWith(sha256.New224)},
		{Name: "sha384", Params: params{Binary}, Returns: "bytea", Run: hashWith(sha512.New384)},
		{Name: "sha512", Params: params{Binary}, Returns: "bytea", Run: hashWith(sha512.New)},
		{
			Name: "sha256", Params: params{Binary}, Returns: "bytea", Run: hashWith(sha256.New),
			Doc:     "The SHA-256 hash; also `sha224`, `sha384` and `sha512`",
			Example: "left(encode(sha256('a'), 'hex'), 8)", Result: "ca978112",
		},
		{
			Name: "get_byte", Params: params{Binary, Integer}, Returns: "integer", Run: byteAt,
			Doc: "A byte, from 0", Example: "get_byte('abc', 1)", Result: "98",
		},
		{
			Name: "encode", Params: params{Binary, Setting}, Returns: "text", Run: encode,
			Doc: "The bytes in `hex` or `base64`", Example: "encode('abc', 'base64')", Result: "YWJj",
		},
		{
			Name: "decode", Params: params{Text, Setting}, Returns: "bytea", Run: decode,
			Doc: "The reverse", Example: "decode('YWJj', 'base64')", Result: `\x616263`,
		},
	}
}

func hashMD5(a []value.Value) (value.Value, error) {
	sum := md5.Sum([]byte(a[0].S)) //nolint:gosec // see the import
	return value.String(hex.EncodeToString(sum[:])), nil
}

func hashWith(newHash func() hash.Hash) Implementation {
	return func(a []value.Value) (value.Value, error) {
		h := newHash()
		h.Write([]byte(a[0].S))
		return value.Binary(string(h.Sum(nil))), nil
	}
}

func byteAt(a []value.Value) (value.Value, error) {
	if a[1].N < 0 || a[1].N >= int64(len(a[0].S)) {
		return value.Value{}, errDomain
	}
	return value.Int(int64(a[0].S[a[1].N])), nil
}

const unknownEncoding = "unsupported encoding %.20q: expected hex or base64"

func encode(a []value.Value) (value.Value, error) {
	const bytesPerLine = 57 // PostgreSQL ends a line after 76 characters
	switch strings.ToLower(a[1].S) {
	case "hex":
		return limited(hex.EncodeToString([]byte(a[0].S)))
	case "base64":
		var out []byte
		for line := range slices.Chunk([]byte(a[0].S), bytesPerLine) {
			out = base64.StdEncoding.AppendEncode(out, line)
			if len(line) == bytesPerLine {
				out = append(out, '\n')
			}
		}
		return limited(string(out))
	}
	return invalid(unknownEncoding, a[1].S)
}

func decode(a []value.Value) (value.Value, error) {
	var parse func(string) ([]byte, error)
	switch strings.ToLower(a[1].S) {
	case "hex":
		parse = hex.DecodeString
	case "base64":
		parse = base64.StdEncoding.DecodeString
	default:
		return invalid(unknownEncoding, a[1].S)
	}
	bytes, err := parse(strings.Join(strings.Fields(a[0].S), ""))
	return checked(value.Binary(string(bytes)), err == nil)
}
