// Package yamltext builds the nodes of go.yaml.in/yaml/v3 so that parsers of YAML 1.1 and of YAML 1.2 read the same
// values. The library quotes a node only if its own parser needs that, but YAML 1.1, which PyYAML and SnakeYAML
// implement, reads on as a boolean, 12:30 as a number, and 1e3 as a string. The package is pure.
package yamltext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// oldKeywords are the words that are no strings in YAML 1.1, although they are in YAML 1.2.
var oldKeywords = []string{"y", "n", "yes", "no", "on", "off", "<<", "="}

// numeric matches the numbers and timestamps of both versions, in any base and of any size, and a few other strings.
var numeric = regexp.MustCompile(`(?i)^[-+]?(0[box][0-9a-f_]+|[0-9.][-+0-9_.:etz ]*)$`)

// String returns a scalar that every YAML parser reads as this string.
func String(value string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
	unprintable := strings.ContainsFunc(value, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) })
	switch {
	case slices.Contains(oldKeywords, strings.ToLower(value)), numeric.MatchString(value), unprintable:
		n.Style = yaml.DoubleQuotedStyle
	case strings.Contains(value, "\n") && (value[0] == ' ' || value[0] == '\n' || strings.HasSuffix(value, "\n\n")):
		// The library writes some of these as blocks that it cannot read back.
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

// Plain returns a scalar without quotes, for a number, a boolean or null.
func Plain(value string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: value} }

// FromJSON converts the next value of a decoder. It keeps the order of keys and the digits of numbers.
func FromJSON(in *json.Decoder) (*yaml.Node, error) {
	in.UseNumber()
	token, err := in.Token()
	if err != nil {
		return nil, err
	}
	switch t := token.(type) {
	case nil:
		return Plain("null"), nil
	case string:
		return String(t), nil
	case json.Number:
		return number(string(t)), nil
	case bool:
		return Plain(fmt.Sprint(t)), nil
	}

	collection := &yaml.Node{Kind: yaml.SequenceNode}
	if token == json.Delim('{') {
		collection.Kind = yaml.MappingNode // its content alternates between keys and values, as the tokens do
	}
	for in.More() {
		child, err := FromJSON(in)
		if err != nil {
			return nil, err
		}
		collection.Content = append(collection.Content, child)
	}
	_, err = in.Token() // the closing brace or bracket
	return collection, err
}

// number converts a JSON number. YAML 1.1 accepts an exponent only with a sign, and after a decimal point.
func number(text string) *yaml.Node {
	mantissa, exponent, found := strings.Cut(strings.ToLower(text), "e")
	if !found {
		return Plain(text)
	}
	if !strings.Contains(mantissa, ".") {
		mantissa += ".0"
	}
	if exponent[0] != '-' && exponent[0] != '+' {
		exponent = "+" + exponent
	}
	return Plain(mantissa + "e" + exponent)
}

// Append appends a document to dst, indented by two spaces.
func Append(dst []byte, document *yaml.Node) ([]byte, error) {
	out := bytes.NewBuffer(dst)
	encoder := yaml.NewEncoder(out)
	encoder.SetIndent(2)
	if err := encoder.Encode(document); err != nil {
		return nil, err
	}
	err := encoder.Close()
	return out.Bytes(), err
}
