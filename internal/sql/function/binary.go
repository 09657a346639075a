package function

import (
	"crypto/md5" //nolint:gosec // md5 is a function of SQL, and protects nothing here
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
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
		{
			Name: "sha256", Params: params{Binary}, Returns: "bytea", Run: hashSHA256,
			Doc: "The SHA-256 hash", Example: "left(encode(sha256('a'), 'hex'), 8)", Result: "ca978112",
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

func hashSHA256(a []value.Value) (value.Value, error) {
	sum := sha256.Sum256([]byte(a[0].S))
	return value.Binary(string(sum[:])), nil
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
