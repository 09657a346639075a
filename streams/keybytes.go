package streams

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/internal/shape"
)

// Steps compare keys by their bytes, and a key that no step has changed keeps the bytes of its topic. If Connect has
// written {"schema":…,"payload":{"id":7}}, and a join looks for {"id":7}, it finds nothing. Stores and partitions
// depend on these bytes, so they cannot be replaced. This file stops the application instead.
//
// Each port knows the topics whose bytes its keys have. A step that compares keys calls meet, and the tasks that read
// these topics then test their first keys, and a sample of the later ones.

// keyBytes tells where the bytes of a port's keys come from. The zero value means that the port's serde writes them.
type keyBytes struct {
	topics []*topicKeys
	// onlyTopics is set if no key is written by the serde.
	onlyTopics bool
}

// topicKeys has the steps that depend on the bytes of a topic's keys.
type topicKeys struct {
	topic string
	// encodedAt is the place of a step that compares the keys with keys that the serde writes, or "". For placedAt, only
	// the partitions of the keys have to agree.
	encodedAt, placedAt string
	meetings            []*meeting
}

// keysOfTopic returns the keyBytes of a user topic.
func keysOfTopic[K any](topic string, serde Serde[K]) keyBytes {
	if usesRegistry(serde) || plainEncoding(serde) != shape.Unknown { // each key has only one form
		return keyBytes{}
	}
	return keyBytes{topics: []*topicKeys{{topic: topic}}, onlyTopics: true}
}

// and returns the keyBytes of the records of two ports.
func (k keyBytes) and(other keyBytes) keyBytes {
	both := keyBytes{topics: slices.Clone(k.topics), onlyTopics: k.onlyTopics && other.onlyTopics}
	for _, t := range other.topics {
		if !slices.Contains(both.topics, t) {
			both.topics = append(both.topics, t)
		}
	}
	return both
}

// meet notes that the caller's step compares the keys with each other.
func (k keyBytes) meet() {
	m := &meeting{at: graph.Caller(), forms: map[string]string{}, seen: map[string]topicKey{}}
	for _, t := range k.topics {
		if !k.onlyTopics {
			t.encodedAt = m.at
		} else if len(k.topics) > 1 {
			t.meetings = append(t.meetings, m)
		}
	}
}

// lookUp notes that the caller's step looks for keys that it has encoded.
func (k keyBytes) lookUp() { k.and(keyBytes{}).meet() }

// place notes that the caller's step encodes the keys again, but leaves the records in their partitions.
func (k keyBytes) place() {
	for _, t := range k.topics {
		t.placedAt = graph.Caller()
	}
}

// A meeting is a step that compares the keys of several topics as they were read. Their bytes may be unusual, as long as
// they agree. The tasks of an instance share it, because keys with different bytes are in different partitions.
type meeting struct {
	at    string
	mu    sync.Mutex
	forms map[string]string   // by topic: the schema of its first key
	seen  map[string]topicKey // by the bytes that the serde writes
}

type topicKey struct{ topic, raw string }

// conflict returns another topic that writes a key differently, or "".
func (m *meeting) conflict(topic string, raw, encoded []byte) string {
	const maxSeen = 1 << 14
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.forms[topic]; !known {
		m.forms[topic] = schemaOfKey(raw, encoded)
	}
	for other, form := range m.forms {
		if form != m.forms[topic] {
			return other
		}
	}
	other, found := m.seen[string(encoded)]
	if found && other.topic != topic && other.raw != string(raw) && !differAsJSON([]byte(other.raw), raw) {
		return other.topic
	}
	if !found && len(m.seen) < maxSeen {
		m.seen[string(encoded)] = topicKey{topic, string(raw)}
	}
	return ""
}

// differAsJSON reports whether two keys are JSON of different values. They are then different keys, even if the program's
// type lacks the member in which they differ. Case does not count, because package encoding/json ignores it in names.
func differAsJSON(a, b []byte) bool {
	var values [2]any
	for i, key := range [...][]byte{a, b} {
		d := json.NewDecoder(bytes.NewReader(bytes.ToLower(key)))
		d.UseNumber()
		if !json.Valid(key) || d.Decode(&values[i]) != nil {
			return false
		}
	}
	return !reflect.DeepEqual(values[0], values[1])
}

// schemaOfKey returns the schema or the schema ID in front of a key, unless the serde writes it too.
func schemaOfKey(raw, encoded []byte) string {
	const idSize = 5
	schema, _, isEnvelope := bytes.Cut(raw, []byte(`"payload":`))
	switch {
	case isEnvelope && !bytes.HasPrefix(encoded, schema):
		return string(schema)
	case len(raw) > idSize && raw[0] == 0 && !bytes.HasPrefix(encoded, raw[:1]):
		return string(raw[:idSize])
	}
	return ""
}

// inspectKeys returns the test of a topic's keys.
func inspectKeys[K any](k keyBytes, serde Serde[K]) graph.Inspector {
	return func(run graph.Inspection) func([]topology.Record) error {
		if len(k.topics) == 0 {
			return nil
		}
		t := k.topics[0]
		at := t.encodedAt
		if at == "" && run.Partition > 0 { // a topic with one partition has all keys in the right place
			at = t.placedAt
		}
		if at == "" && len(t.meetings) == 0 || run.Accepts(t.topic+":keys") {
			return nil
		}
		const (
			firstKeys = 256
			interval  = 4096 // between the later keys that are tested
		)
		tested := 0
		next := 0 // the index of the next key to test, counted from the start of the batch
		return func(records []topology.Record) error {
			for ; next < len(records); next++ {
				if err := testKey(t, at, serde, &records[next]); err != nil {
					return err
				}
				if tested++; tested >= firstKeys {
					next += interval
				}
			}
			next -= len(records)
			return nil
		}
	}
}

func testKey[K any](t *topicKeys, encodedAt string, serde Serde[K], r *topology.Record) error {
	encoded, ok := reencode(serde, r)
	if !ok {
		return nil
	}
	mismatch := func(at, others string) error {
		return fmt.Errorf("%s: the keys of topic %q have other bytes than %s, so equal keys would not match; %s; "+
			"to go on without these matches, add %q to Config.AcceptChanges", at, t.topic, others, keyAdvice,
			t.topic+":keys")
	}
	if encodedAt != "" && !bytes.Equal(encoded, r.Key) {
		return mismatch(encodedAt, "their serde writes, such as a schema, a schema ID or spaces")
	}
	for _, m := range t.meetings {
		if other := m.conflict(t.topic, r.Key, encoded); other != "" {
			return mismatch(m.at, fmt.Sprintf("those of topic %q", other))
		}
	}
	return nil
}

const keyAdvice = "read a table with formats.Rows, or pass a stream through SelectKey, and reset the application"

// reencode returns a record's key as the serde writes it. A key that is null or invalid matches nothing anyway.
func reencode[K any](serde Serde[K], r *topology.Record) (encoded []byte, ok bool) {
	defer func() { _ = recover() }() // a serde that the program only reads with may panic in Append
	var key K
	if r.Key == nil || decodePart(serde, r, true, &key) != nil {
		return nil, false
	}
	encoded, err := serde.Append(nil, key)
	return encoded, err == nil
}

// checkStoredKeys explains why a key was not found, if the first key of a store shows that none can be found.
func checkStoredKeys[K any](store topology.Reader, name string, serde Serde[K]) error {
	return store.Scan(nil, nil, func(raw, _ []byte, _ int64) (bool, error) {
		encoded, ok := reencode(serde, &topology.Record{Key: raw})
		// JSON's writers escape different characters, which concerns only the keys that have them.
		if !ok || bytes.Equal(encoded, raw) || bytes.Contains(raw, []byte(`\`)) ||
			bytes.Contains(encoded, []byte(`\`)) {
			return false, nil
		}
		return false, fmt.Errorf("the keys in store %q have other bytes than their serde writes, so Get cannot find "+
			"them; %s", name, keyAdvice)
	})
}
