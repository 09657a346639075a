package verify

import (
	"encoding/json"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
)

// As in Debezium, MySQL's capture writes a JSON value in two ways: a snapshot has the server's text, and the stream has
// its own. They differ in spaces, in the digits of doubles and times, and in a prefix of binary values.

var (
	jsonTime         = regexp.MustCompile(`^(\d{4}-\d\d-\d\d |-?\d?)\d\d:\d\d:\d\d\.\d{1,6}$`)
	jsonBinaryPrefix = regexp.MustCompile(`^base64:type\d+:`)
)

// mySQLJSON returns the value of a field, in one text for both ways if it is JSON.
func mySQLJSON(f Field) any {
	text, _ := f.Value.(string)
	isJSON := strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") // without a schema, only that shows it
	if f.Schema != nil {
		isJSON = strings.HasSuffix(f.Schema.Name, ".data.Json")
	}
	if !isJSON || !json.Valid([]byte(text)) {
		return f.Value
	}
	tokens := json.NewDecoder(strings.NewReader(text))
	tokens.UseNumber()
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

// plainNumber returns a number in decimal notation, and one that is exactly a double with the fewest digits.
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
