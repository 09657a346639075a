package erasecmd

import (
	"cmp"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/sql/filter"
)

// criteria select records. A record must match both one of the keys and the filter.
type criteria struct {
	keys       []*wantedKey
	where      string
	understood string    // the filter as it was parsed
	now        time.Time // the value of now() in the filter
	formats    payload.Formats
	registry   decode.Registry

	keySchema, valueSchema *namedSchema // each replaces its format, unless it is nil
}

// A matcher applies the criteria to the records of one partition. It belongs to one goroutine at a time.
type matcher struct {
	*criteria
	decoder payload.Decoder
	filter  *filter.Filter // nil without --where

	lacksRegistry bool // a lookup has found no registry
	byOldRow      bool // the last matching record is an update that the filter matches only because of its old row
	sawKey        bool
	sawValue      bool // the filter has had a record with a value
}

func (c *criteria) newMatcher(topic string) *matcher {
	m := &matcher{criteria: c}
	m.filter, _ = filter.Parse(c.where, c.now) // run.parse has accepted it
	m.decoder.Topic = topic
	m.decoder.Registry = func(lookup decode.Lookup) (*decode.Codec, error) {
		codec, err := c.registry(lookup)
		m.lacksRegistry = errors.Is(err, decode.ErrNoRegistry)
		return codec, err
	}
	return m
}

// match returns false and an error for a record that may or may not match.
func (m *matcher) match(r *kgo.Record) (bool, error) {
	m.sawKey = m.sawKey || r.Key != nil
	matches, keyErr := m.matchKey(r)
	if !matches && keyErr == nil {
		return false, nil
	}
	matches, filterErr := m.matchFilter(r)
	if !matches && filterErr == nil {
		return false, nil
	}
	err := cmp.Or(keyErr, filterErr)
	return err == nil, err
}

var errMayHaveSchema = errors.New("the key is a binary integer or has a schema ID, and no schema registry was found")

func (m *matcher) matchKey(r *kgo.Record) (_ bool, failure error) {
	if len(m.keys) == 0 || r.Key == nil {
		return len(m.keys) == 0, nil
	}
	key := m.decodeKey(r)
	isDetected := m.formats.Key == payload.Auto
	if isDetected && m.lacksRegistry && key.Format == payload.Integer && len(r.Key) == longSize {
		// The Avro string "42" has eight bytes, as a long has. Only a registry can tell them apart.
		if frame, framed := decode.FrameOf(r, decode.KeyPart); framed && frame.ID != (decode.SchemaID{}) {
			return false, errMayHaveSchema
		}
	}
	for _, wanted := range m.keys {
		matches, err := wanted.matches(key, isDetected)
		if matches {
			return true, nil
		}
		failure = cmp.Or(failure, err)
	}
	return false, failure
}

// matchFilter lets a change event match by its old or its new row.
func (m *matcher) matchFilter(r *kgo.Record) (_ bool, failure error) {
	if m.filter == nil {
		return true, nil
	}
	m.sawValue = m.sawValue || r.Value != nil
	decoded := m.decode(r)
	event := decoded.Value
	readings := event.RowReadings()
	m.byOldRow = false
	if readings == nil {
		return decoded.Match(m.filter)
	}
	for _, reading := range readings {
		decoded.Value = reading
		matches, err := decoded.Match(m.filter)
		if matches {
			if unchanged, isUpdate := event.Unchanged(); isUpdate {
				decoded.Value = unchanged
				stillMatches, _ := decoded.Match(m.filter) // in doubt, the row may be another person's
				m.byOldRow = !stillMatches
			}
			return true, nil
		}
		failure = cmp.Or(failure, err)
	}
	return false, failure
}
