package verify

import (
	"encoding/json"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
)

// Like Debezium, the MySQL connector formats a JSON column in two ways. A snapshot has the server's text, such as {"a":
// 1}, and a streamed change has the connector's text, {"a":1}. They also differ in the digits of doubles and times, and
// in a prefix of binary values. This file normalizes both, so that a verification does not report streamed rows as
// different.

var (
	jsonTime         = regexp.MustCompile(`^(\d{4}-\d\d-\d\d |-?\d?)\d\d:\d\d:\d\d\.\d{1,6}$`)
	jsonBinaryPrefix = regexp.MustCompile(`^base64:type\d+:`)
)

// mySQLJSON returns the normalized text of a JSON field, and any other value unchanged.
func mySQLJSON(f Field) any {
	text, _ := f.Value.(string)
	isJSON := strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") // a guess, for rows without a schema
	if f.Schema != nil {
		isJSON = strings.HasSuffix(f.Schema.Name, ".data.Json")
	}
	if !isJSON || !json.Valid([]byte(text)) {
		return f.Value
	}
	tokens := json.NewDecoder(strings.NewReader(text))
	tokens.UseNumber() // float64 would hide differences between large numbers
	var plain []byte
	for token, err := tokens.Token(); err == nil; token, err = tokens.Token() {
		plain = append(appendToken(plain, token), ' ')
	}
	return plain
}

func appendToken(dst []byte, token json.Token) []byte {
	switch t := token.(type) {
	case json.Delim:
		return append(dst, byte(t))
	case json.Number:
		return append(dst, plainNumber(t.String())...)
	case bool:
		return strconv.AppendBool(dst, t)
	case string:
		if jsonTime.MatchString(t) {
			t = TrimFraction(t)
		}
		if prefix := jsonBinaryPrefix.FindString(t); prefix != "" {
			t = strings.ReplaceAll(t[len(prefix):], "\n", "")
		}
		return strconv.AppendQuote(dst, t)
	}
	return append(dst, "null"...)
}

// plainNumber returns a number in decimal notation. If a double represents the number exactly, the result is the
// double's shortest form.
func plainNumber(text string) string {
	number, err := connect.ParseDecimal(text)
	if err != nil {
		return text
	}
	text = TrimFraction(number.String())
	if fraction, ok := new(big.Rat).SetString(text); ok {
		if double, exact := fraction.Float64(); exact {
			return strconv.FormatFloat(double, 'f', -1, 64)
		}
	}
	return text
}
