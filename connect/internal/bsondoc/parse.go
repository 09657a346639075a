package bsondoc

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/text/rawjson"
)

// maxDepth bounds the parser's stack. MongoDB stores at most 200 levels.
const maxDepth = 256

// ParseValue parses Extended JSON of any version, with the additions of the MongoDB shell: names
// without quotes, single quotes, optional commas, /patterns/ and calls such as ObjectId("…").
// Objects become bson.D and arrays bson.A. An error has a position, but none of the text.
func ParseValue(text string) (any, error) { return parseValue(text, nil) }

func parseValue(text string, long func(string) any) (any, error) {
	p := parser{rest: text, long: long}
	v, err := p.value(0)
	if err == nil && p.more() {
		err = errors.New("unexpected text after the value")
	}
	if err != nil {
		return nil, fmt.Errorf("invalid JSON at byte %d: %w", len(text)-len(p.rest), err)
	}
	return v, nil
}

// Parse is ParseValue for a document.
func Parse(text string) (bson.D, error) { return ParseLong(text, nil) }

// ParseLong is Parse for text whose numbers may have more digits than a double or an int64. If long is not nil, it gets
// each literal of that length, and returns its value, or nil to leave it to the parser.
func ParseLong(text string, long func(literal string) any) (bson.D, error) {
	v, err := parseValue(text, long)
	doc, ok := v.(bson.D)
	if err == nil && !ok {
		err = errors.New("invalid JSON: it must be an object")
	}
	return doc, err
}

// ParseList is ParseValue for an array of documents, such as a pipeline. Blank text is an empty array.
func ParseList(text string) (docs []bson.D, err error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	v, err := ParseValue(text)
	if err != nil {
		return nil, err
	}
	notObjects := errors.New("invalid JSON: it must be an array of objects")
	array, ok := v.(bson.A)
	if !ok {
		return nil, notObjects
	}
	for _, element := range array {
		doc, ok := element.(bson.D)
		if !ok {
			return nil, notObjects
		}
		docs = append(docs, doc)
	}
	return docs, nil
}

// ParseSetting calls parse for the value of a property of MongoDB's connectors. Like them, it tries
// again with literal backslashes, which the regular expressions in such values often have.
func ParseSetting[T any](text string, parse func(string) (T, error)) (T, error) {
	v, err := parse(text)
	if err == nil {
		return v, nil
	}
	if escaped, again := parse(strings.ReplaceAll(text, `\`, `\\`)); again == nil {
		return escaped, nil
	}
	return v, err
}

// CheckList is the connect.Property.Check of an array of documents.
func CheckList(text string) error {
	_, err := ParseSetting(text, ParseList)
	return err
}

// doubleDigits is the number of digits that a double always keeps.
const doubleDigits = 15

type parser struct {
	rest string
	long func(literal string) any
}

// more skips white space and reports whether text remains.
func (p *parser) more() bool {
	p.rest = strings.TrimLeftFunc(p.rest, unicode.IsSpace)
	return p.rest != ""
}

// take consumes the next token if it is this character.
func (p *parser) take(c byte) bool {
	found := p.more() && p.rest[0] == c
	if found {
		p.rest = p.rest[1:]
	}
	return found
}

func (p *parser) value(depth int) (any, error) {
	switch {
	case depth > maxDepth:
		return nil, fmt.Errorf("more than %d levels of nesting", maxDepth)
	case !p.more():
		return nil, errors.New("unexpected end")
	case p.take('{'):
		return p.object(depth + 1)
	case p.take('['):
		return p.list(']', depth+1)
	case p.take('/'):
		return p.regex()
	case p.atQuote():
		return p.quoted()
	}
	word := p.word()
	if word == "new" {
		word = p.word()
	}
	if p.long != nil && len(word) > doubleDigits {
		if v := p.long(word); v != nil {
			return v, nil
		}
	}
	if !p.take('(') {
		return literal(word)
	}
	arguments, err := p.list(')', depth+1)
	if err != nil {
		return nil, err
	}
	return construct(word, arguments)
}

func (p *parser) atQuote() bool { return p.more() && (p.rest[0] == '"' || p.rest[0] == '\'') }

// word consumes a name or a number.
func (p *parser) word() string {
	p.more()
	after := strings.TrimLeftFunc(p.rest, func(r rune) bool {
		return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("$_.+-", r)
	})
	word := p.rest[:len(p.rest)-len(after)]
	p.rest = after
	return word
}

func literal(word string) (any, error) {
	switch word {
	case "null":
		return nil, nil
	case "true", "false":
		return word == "true", nil
	case "undefined":
		return bson.Undefined{}, nil
	case "MinKey":
		return bson.MinKey{}, nil
	case "MaxKey":
		return bson.MaxKey{}, nil
	case "NaN", "Infinity", "-Infinity":
		return strconv.ParseFloat(word, 64)
	}
	if strings.Trim(word, "0123456789+-.eE") != "" || word == "" {
		return nil, errors.New("expected a value")
	}
	if strings.ContainsAny(word, ".eE") {
		f, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return nil, errors.New("invalid number")
		}
		return f, nil
	}
	n, err := strconv.ParseInt(word, 10, 64)
	switch {
	case err != nil:
		return nil, errors.New("invalid integer: it must fit in 64 bits")
	case n >= math.MinInt32 && n <= math.MaxInt32:
		return int32(n), nil
	}
	return n, nil
}

func (p *parser) list(end byte, depth int) (bson.A, error) {
	list := bson.A{}
	for !p.take(end) {
		v, err := p.value(depth)
		if err != nil {
			return nil, err
		}
		list = append(list, v)
		p.take(',')
	}
	return list, nil
}

func (p *parser) object(depth int) (any, error) {
	doc := bson.D{}
	positions := map[string]int{} // the last of two members with one name wins
	for !p.take('}') {
		name, err := p.name()
		if err != nil {
			return nil, err
		}
		v, err := p.value(depth)
		if err != nil {
			return nil, err
		}
		if i, repeated := positions[name]; repeated {
			doc[i].Value = v
		} else {
			positions[name] = len(doc)
			doc = append(doc, bson.E{Key: name, Value: v})
		}
		p.take(',')
	}
	return unwrap(doc)
}

func (p *parser) name() (name string, err error) {
	if p.atQuote() {
		name, err = p.quoted()
	} else if name = p.word(); name == "" {
		err = errors.New("expected a name")
	}
	if err == nil && !p.take(':') {
		err = errors.New("expected a colon")
	}
	return name, err
}

func (p *parser) quoted() (string, error) {
	stops := `"\`
	if p.rest[0] == '\'' {
		stops = `'\`
	}
	p.rest = p.rest[1:]
	var unescaped []byte
	for {
		i := strings.IndexAny(p.rest, stops)
		if i < 0 {
			return "", errors.New("unterminated string")
		}
		plain := p.rest[:i]
		stop := p.rest[i:]
		p.rest = stop[1:]
		if stop[0] != '\\' {
			return string(unescaped) + plain, nil
		}
		r, size := decodeEscape(stop)
		if size == 0 {
			return "", errors.New("invalid escape")
		}
		p.rest = stop[size:]
		unescaped = utf8.AppendRune(append(unescaped, plain...), r)
	}
}

// decodeEscape adds the shell's \' to the escapes of JSON.
func decodeEscape(text string) (r rune, size int) {
	if strings.HasPrefix(text, `\'`) {
		return '\'', len(`\'`)
	}
	return rawjson.DecodeEscape(text)
}

func (p *parser) regex() (any, error) {
	for i := 0; i < len(p.rest); i++ {
		switch p.rest[i] {
		case '\\':
			i++
		case '/':
			regex := bson.Regex{Pattern: p.rest[:i]}
			after := strings.TrimLeft(p.rest[i+1:], "imsx")
			regex.Options = p.rest[i+1 : len(p.rest)-len(after)]
			p.rest = after
			return regex, nil
		}
	}
	return nil, errors.New("unterminated regular expression")
}
