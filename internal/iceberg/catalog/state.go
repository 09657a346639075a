package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/iceberg"
)

const (
	formatVersion = 1

	// separator joins the levels of a namespace, in the REST protocol and in the keys of the state's maps.
	separator    = "\x1f"
	maxNameBytes = 255
	maxLevels    = 16
)

// The types of records.
const (
	headerType    = "catalog"
	namespaceType = "namespace"
	tableType     = "table"
)

// A recordKey is the key of a record. Compaction compares its bytes, so its encoding must not change.
type recordKey struct {
	Type      string   `json:"type"`
	Namespace []string `json:"namespace,omitempty"`
	Name      string   `json:"name,omitempty"`
}

// A header describes the catalog. It is the last record of each transaction.
type header struct {
	Version  int    `json:"version"`
	ID       string `json:"id"`
	Sequence int64  `json:"sequence"` // the number of transactions so far
	Change   string `json:"change"`   // a random ID of the last one
	// Entries is the number of namespaces and tables. A reader that finds fewer knows that records were deleted.
	Entries   int    `json:"entries"`
	Warehouse string `json:"warehouse"`
	Endpoint  string `json:"endpoint,omitempty"`
	Region    string `json:"region,omitempty"`
	URI       string `json:"uri,omitempty"` // of the instance with a listener that started last
	Seal      []byte `json:"seal"`          // the key that encrypts access tokens
}

type namespaceEntry struct {
	Properties map[string]string `json:"properties"`
}

type tableEntry struct {
	Location string `json:"location"` // the table's directory, in the spelling of the warehouse's URL
	Metadata string `json:"metadata"`
	// Topics are those whose records the table has ever held, in order. Their ACLs guard it.
	Topics []string `json:"topics,omitempty"`
}

// An edit sets or deletes one entry. An edit without a value deletes.
type edit struct {
	key       recordKey
	namespace *namespaceEntry
	table     *tableEntry
}

func namespaceEdit(namespace []string, entry *namespaceEntry) edit {
	return edit{key: recordKey{Type: namespaceType, Namespace: namespace}, namespace: entry}
}

func tableEdit(id iceberg.Identifier, entry *tableEntry) edit {
	return edit{key: recordKey{Type: tableType, Namespace: id.Namespace, Name: id.Name}, table: entry}
}

// path returns the key of the entry in its map.
func (k recordKey) path() string {
	if k.Type == tableType {
		return tablePath(iceberg.Identifier{Namespace: k.Namespace, Name: k.Name})
	}
	return namespacePath(k.Namespace)
}

func namespacePath(namespace []string) string { return strings.Join(namespace, separator) }

func tablePath(id iceberg.Identifier) string {
	return namespacePath(id.Namespace) + separator + id.Name
}

func identifierOf(path string) iceberg.Identifier {
	levels := strings.Split(path, separator)
	last := len(levels) - 1
	return iceberg.Identifier{Namespace: levels[:last], Name: levels[last]}
}

// A state is the content of the topic up to a header. Entries are replaced, never modified.
type state struct {
	header     header // its ID is empty until the catalog has been created
	namespaces map[string]namespaceEntry
	tables     map[string]tableEntry

	pending []edit // read since the last header
}

func newState() *state {
	return &state{
		namespaces: map[string]namespaceEntry{},
		tables:     map[string]tableEntry{},
	}
}

func (s *state) entries() int { return len(s.namespaces) + len(s.tables) }

// replay reads a committed record. Edits take effect with the header after them, so that a reader never sees a part
// of a transaction.
func (s *state) replay(r *kgo.Record) error {
	var e edit
	if err := json.Unmarshal(r.Key, &e.key); err != nil {
		return fmt.Errorf("invalid key: %w", err)
	}
	var h *header
	var value any
	switch e.key.Type {
	case headerType:
		value = &h
	case namespaceType:
		value = &e.namespace
	case tableType:
		value = &e.table
	default:
		return fmt.Errorf("unknown type %q", e.key.Type)
	}
	if len(r.Value) > 0 {
		if err := json.Unmarshal(r.Value, value); err != nil {
			return fmt.Errorf("invalid value: %w", err)
		}
	}
	if e.key.Type != headerType {
		s.pending = append(s.pending, e)
		return nil
	}
	if h == nil {
		return errors.New("the header cannot be deleted")
	}
	for _, e := range s.pending {
		s.apply(e)
	}
	s.pending = nil
	s.header = *h
	return nil
}

func (s *state) apply(e edit) {
	path := e.key.path()
	switch {
	case e.namespace != nil:
		s.namespaces[path] = *e.namespace
	case e.table != nil:
		s.tables[path] = *e.table
	case e.key.Type == namespaceType:
		delete(s.namespaces, path)
	default:
		delete(s.tables, path)
	}
}

// entriesAfter returns the number of entries after a transaction. That also puts the pending edits into effect, which
// only a producer other than a catalog can have left.
func (s *state) entriesAfter(edits []edit) int {
	count := s.entries()
	last := map[string]edit{}
	for _, e := range slices.Concat(s.pending, edits) {
		last[e.key.Type+e.key.path()] = e
	}
	for _, e := range last {
		_, exists := s.tables[e.key.path()]
		if e.key.Type == namespaceType {
			_, exists = s.namespaces[e.key.path()]
		}
		if exists {
			count--
		}
		if e.namespace != nil || e.table != nil {
			count++
		}
	}
	return count
}

// encode returns the records of a transaction.
func encode(edits []edit, h header) []*kgo.Record {
	var records []*kgo.Record
	for _, e := range edits {
		r := &kgo.Record{Key: marshal(e.key)}
		if e.namespace != nil {
			r.Value = marshal(e.namespace)
		}
		if e.table != nil {
			r.Value = marshal(e.table)
		}
		records = append(records, r)
	}
	return append(records, &kgo.Record{Key: marshal(recordKey{Type: headerType}), Value: marshal(h)})
}

// marshal encodes a value that consists of strings and numbers, which cannot fail.
func marshal(value any) []byte {
	data, _ := json.Marshal(value)
	return data
}

func (s *state) namespace(namespace []string) (namespaceEntry, error) {
	entry, found := s.namespaces[namespacePath(namespace)]
	if !found {
		return entry, fail(iceberg.ErrNoSuchNamespace, "Namespace does not exist: %s", strings.Join(namespace, "."))
	}
	return entry, nil
}

func (s *state) table(id iceberg.Identifier) (tableEntry, error) {
	entry, found := s.tables[tablePath(id)]
	if !found {
		return entry, fail(iceberg.ErrNoSuchTable, "Table does not exist: %s", id)
	}
	return entry, nil
}

// checkVacant returns an error unless a table can be created under a name.
func (s *state) checkVacant(id iceberg.Identifier) error {
	if _, err := s.namespace(id.Namespace); err != nil {
		return err
	}
	if _, found := s.tables[tablePath(id)]; found {
		return fail(iceberg.ErrAlreadyExists, "Table already exists: %s", id)
	}
	return nil
}

func checkName(name string) error {
	if name == "" || len(name) > maxNameBytes {
		return invalid("invalid name %.50q: it must have 1 to %d bytes", name, maxNameBytes)
	}
	// No URL can address "." or "..".
	if !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) || name == "." || name == ".." {
		return invalid(`invalid name %q: use UTF-8 without control characters, and neither "." nor ".."`, name)
	}
	return nil
}

func checkNamespace(namespace []string) error {
	if len(namespace) == 0 || len(namespace) > maxLevels {
		return invalid("invalid namespace: it must have 1 to %d levels", maxLevels)
	}
	for _, level := range namespace {
		if err := checkName(level); err != nil {
			return err
		}
	}
	return nil
}

func checkIdentifier(id iceberg.Identifier) error {
	if err := checkNamespace(id.Namespace); err != nil {
		return err
	}
	return checkName(id.Name)
}
