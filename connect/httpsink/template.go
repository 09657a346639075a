package httpsink

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/internal/text/java"
)

const maxURLBytes = 64 << 10

// template alternates between literal text, at even indexes, and the names of placeholders.
type template []string

func parseTemplate(text string) (t template) {
	for {
		before, rest, opened := strings.Cut(text, "${")
		name, after, closed := strings.Cut(rest, "}")
		if !opened || !closed {
			return append(t, text)
		}
		t = append(t, before, name)
		text = after
	}
}

func (t template) expand(value func(name string) (string, error)) (string, error) {
	if len(t) == 1 {
		return t[0], nil
	}
	var out strings.Builder
	for i, part := range t {
		if i%2 == 1 {
			var err error
			if part, err = value(part); err != nil {
				return "", err
			}
		}
		out.WriteString(part)
	}
	return out.String(), nil
}

// lookup returns the value of a placeholder, or nil.
func lookup(r *connect.SinkRecord, name string) any {
	switch name {
	case "topic":
		return r.Topic
	case "key":
		return r.Key
	}
	value := r.Value
	for field := range strings.SplitSeq(name, ".") {
		switch v := value.(type) {
		case *connect.Struct:
			value = v.Get(field)
		case connect.Map:
			value, _ = v.Get(field)
		default:
			return nil
		}
	}
	return value
}

// text returns bytes as they are, and any other value as Java writes it.
func text(value any) string {
	if data, ok := value.([]byte); ok {
		return string(data)
	}
	return convert.ToString(value)
}

// urlTemplate is a URL in which a record can fill in only path segments and query parameters.
type urlTemplate struct {
	origin        string
	authorization string // from the URL's user and password
	segments      []template
	query         template // with its question mark
}

func parseURL(raw string) (t urlTemplate, _ error) {
	scheme, rest, _ := strings.Cut(raw, "://")
	end := strings.IndexAny(rest+"/", "/?")
	if strings.Contains(scheme+rest[:end], "${") {
		return t, errors.New(
			"a placeholder may appear only in the path or the query, so that a record cannot select the server")
	}
	whole := parseTemplate(raw)
	sample, err := whole.expand(func(name string) (string, error) {
		if name == "" || strings.ContainsAny(name, ":/?") {
			return "", errors.New(
				"invalid placeholder: it must be ${topic}, ${key} or the name of a field, or refer to one of the worker's config.providers")
		}
		return "x", nil
	})
	if err != nil {
		return t, err
	}
	u, err := httpclient.ParseURL(sample)
	if err != nil {
		return t, err
	}
	if strings.Contains(sample, "${") {
		return t, errors.New("invalid placeholder: the closing brace is missing")
	}
	t.origin = httpclient.Origin(u)
	t.authorization = httpclient.TakeUser(u)
	path, _, _ := strings.Cut(rest[end:], "?")
	t.query = parseTemplate(rest[end+len(path):])
	for _, segment := range strings.Split(path, "/")[1:] {
		// Go encodes a whole path again if any of it is not encoded, which would turn a key's %2F into a slash.
		parts := parseTemplate(segment)
		for i := 0; i < len(parts); i += 2 {
			literal, err := url.Parse("/." + parts[i])
			if err != nil {
				return t, errors.New("invalid percent-encoding before a placeholder")
			}
			parts[i] = literal.EscapedPath()[2:]
		}
		t.segments = append(t.segments, parts)
	}
	return t, nil
}

func (t urlTemplate) names() (names []string) {
	for _, parts := range append([]template{t.query}, t.segments...) {
		for i := 1; i < len(parts); i += 2 {
			names = append(names, parts[i])
		}
	}
	return names
}

func (t urlTemplate) expand(r *connect.SinkRecord) (string, error) {
	escaped := func(name string) (string, error) {
		value := lookup(r, name)
		if value == nil {
			return "", fmt.Errorf("the record has no value for ${%s} in http.api.url", name)
		}
		return strings.ReplaceAll(url.QueryEscape(text(value)), "+", "%20"), nil
	}
	out := t.origin
	for _, parts := range t.segments {
		segment, err := parts.expand(escaped)
		if err != nil {
			return "", err
		}
		if len(parts) > 1 && !safeSegment(segment) {
			return "", fmt.Errorf(
				`the value of ${%s} would change the path of http.api.url: it is empty, or has "." or ".." as a segment`,
				parts[1])
		}
		out += "/" + segment
	}
	query, err := t.query.expand(escaped)
	if len(out)+len(query) > maxURLBytes {
		return "", fmt.Errorf("URL too long: %d bytes, and the limit is %d", len(out)+len(query), maxURLBytes)
	}
	return out + query, err
}

// safeSegment allows for servers that decode a path, or remove its parameters, before they normalize it.
func safeSegment(escaped string) bool {
	decoded, _ := url.PathUnescape(escaped) // it is valid
	parts := strings.FieldsFunc(decoded, func(r rune) bool { return r == '/' || r == '\\' || r == ';' })
	for _, part := range parts {
		if part == "." || part == ".." {
			return false
		}
	}
	return len(parts) > 0
}

// replacement is a regular expression and what replaces its matches.
type replacement struct {
	pattern *regexp.Regexp
	with    template // the literal parts are in the syntax of Regexp.Expand
}

func parseReplacement(pattern, with string) (r replacement, err error) {
	if r.pattern, err = java.Search(pattern); err != nil {
		return r, err
	}
	r.with = template{""}
	for i, part := range parseTemplate(with) {
		switch {
		case i%2 == 0:
			r.with[len(r.with)-1] += part
		case part == "key" || part == "topic":
			r.with = append(r.with, part, "")
		default: // a named group
			r.with[len(r.with)-1] += "${" + part + "}"
		}
	}
	for i := 0; i < len(r.with) && err == nil; i += 2 {
		r.with[i], err = java.Replacement(r.pattern, r.with[i])
	}
	return r, err
}

// apply fails once the result exceeds maxRecordBytes, because each match can insert the key.
func (p replacement) apply(r *connect.SinkRecord, body []byte) (out []byte, _ error) {
	with, _ := p.with.expand(func(name string) (string, error) {
		return strings.ReplaceAll(text(lookup(r, name)), "$", "$$"), nil
	})
	expansion := []byte(with)
	end := 0
	for _, match := range p.pattern.FindAllSubmatchIndex(body, -1) {
		out = p.pattern.Expand(append(out, body[end:match[0]]...), expansion, body, match)
		end = match[1]
		if len(out) > maxRecordBytes {
			return nil, fmt.Errorf("body too large: regex.replacements produce more than %d bytes", maxRecordBytes)
		}
	}
	return append(out, body[end:]...), nil
}
