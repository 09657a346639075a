package config

import (
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// clientSelectors are the attributes by which a client metrics subscription can match clients
// (KIP-714).
var clientSelectors = []string{
	"client_instance_id", "client_id", "client_software_name", "client_software_version", "client_source_address",
	"client_source_port",
}

// The range of a subscription's interval.ms.
const (
	minPushInterval = 100
	maxPushInterval = 3600000
)

// ValidateClient validates one config of a client metrics subscription. As in Kafka, an unknown key
// or an out-of-range interval is an invalid request (ErrRequest) rather than an invalid value.
// Patterns use Go's regexp syntax, not Java's, so constructs that need backtracking are not
// supported.
func ValidateClient(key, val string) error {
	p, ok := clientTable().by[key]
	if !ok {
		return requestError{
			unknownKey(key, clientTable(), "a client metrics config", "Unknown client metrics configuration"),
		}
	}
	v, err := p.parse(val)
	if err != nil {
		return err
	}
	if key == "interval.ms" && (v.num < minPushInterval || v.num > maxPushInterval) {
		return requestError{
			&ValueError{Key: key, Value: val, Want: fmt.Sprintf("must be %d to %d", minPushInterval, maxPushInterval)},
		}
	}
	if key != "match" {
		return nil
	}
	for _, e := range v.list {
		by, pattern, ok := strings.Cut(e, "=")
		if !ok || strings.Contains(pattern, "=") || !slices.Contains(clientSelectors, by) {
			return &ValueError{
				Key:   key,
				Value: val,
				Want: strconv.Quote(e) + " is not of the form selector=pattern; valid selectors: " +
					strings.Join(clientSelectors, ", "),
			}
		}
		if _, err := regexp.Compile(pattern); err != nil {
			return &ValueError{Key: key, Value: val, Want: err.Error()}
		}
	}
	return nil
}

// ClientEntries returns the three configs of a client metrics subscription, sorted by name.
func ClientEntries(set map[string]string) []Entry {
	var entries []Entry
	for _, p := range clientTable().rows {
		e := Entry{Name: p.Name, Type: p.Type, Doc: p.Doc, Value: p.Default, Source: SourceDefault}
		given, ok := set[p.Name]
		if v, err := parseValue(p.Type, given); ok && err == nil {
			e.Value = v.canonical(p.Type)
			e.Source = SourceClient
			e.Synonyms = []Synonym{{Name: p.Name, Value: e.Value, Source: SourceClient}}
		}
		e.Given = e.Value
		entries = append(entries, e)
	}
	return entries
}

// ClientProperties yields every config of a client metrics subscription, sorted by name.
func ClientProperties() iter.Seq[*Property] { return slices.Values(clientTable().rows) }
