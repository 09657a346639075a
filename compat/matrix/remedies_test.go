package matrix_test

import (
	"slices"
	"strings"

	ct "ottla.dev/ottla/internal/test/changetest"
)

// An attempt is one table on its way from a writer to a reader, with the remedies so far.
type attempt struct {
	writer             *writer
	reader             *reader
	table              ct.Table
	ofWriter, ofReader settings
	declared           declaration
	followed           []string
}

// A remedy is a way on that a rejection names.
type remedy struct {
	named string // the words of the rejection
	// apply changes the attempt, and reports whether the remedy is open to it.
	apply func(a *attempt) bool
}

// A declaration is how a user declares the columns of a table or a struct after a rejection.
type declaration int

const (
	asText       declaration = 1 << iota // the columns whose values the usual types cannot hold
	inMillis                             // times and timestamps
	byDocumentID                         // the primary key is MongoDB's _id
)

const transforms = "org.apache.kafka.connect.transforms."

// remedies are in the order of preference. A remedy that skips records is here only for a reader that cannot show them.
var remedies = []remedy{
	{"decimal.handling.mode", setInWriter(settings{"decimal.handling.mode": "string"})},
	{"decimal.format to NUMERIC", setInWriter(settings{"value.converter.decimal.format": "NUMERIC"})},
	{"declare _id as the primary key", declare(byDocumentID)},
	{"use a converter that has schemas", writeSchemas},
	{"declare it as text", declare(asText)},
	{"csv.escape.char=0", setInWriter(settings{"csv.escape.char": "0"})},
	{"pk.fields must name", setInReader(settings{"pk.fields": ct.ID})},
	{"key.fields must name", setInReader(settings{"primary.key.fields": ct.ID})},
	{"give the column a type that holds it, such as text", declare(asText)},
	{"such as string", declare(asText)},
	{"use a table in which it is a string", declare(asText)},
	{"ottla.collection.drop.handling.mode", setInReader(settings{"ottla.collection.drop.handling.mode": "truncate"})},
	{"timestamp(3)", declare(inMillis)},
	{"has no body to send", setInReader(settings{
		"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "tombstones",
		"errors.deadletterqueue.topic.replication.factor": "1",
	})},
	{"ExtractField$Key", setInReader(settings{
		"transforms": "key", "transforms.key.type": transforms + "ExtractField$Key", "transforms.key.field": ct.ID,
	})},
	{"HoistField", setInReader(settings{
		"transforms": "key", "transforms.key.type": transforms + "HoistField$Key", "transforms.key.field": ct.ID,
	})},
}

// follow applies the first new remedy that a rejection names, and reports whether there was one.
func (a *attempt) follow(rejection error) bool {
	for _, r := range remedies {
		if strings.Contains(rejection.Error(), r.named) && !slices.Contains(a.followed, r.named) && r.apply(a) {
			a.followed = append(a.followed, r.named)
			return true
		}
	}
	return false
}

// setInWriter has the table written again with other settings, even if a reader has named them.
func setInWriter(s settings) func(*attempt) bool {
	return func(a *attempt) bool {
		a.ofWriter = merged(a.ofWriter, s)
		return true
	}
}

func setInReader(s settings) func(*attempt) bool {
	return func(a *attempt) bool {
		a.ofReader = merged(a.ofReader, s)
		return true
	}
}

func declare(d declaration) func(*attempt) bool {
	return func(a *attempt) bool {
		a.declared |= d
		return true
	}
}

// writeSchemas changes to the same writer in its first format with a schema, if it has one.
func writeSchemas(a *attempt) bool {
	family, _, _ := strings.Cut(a.writer.name, "/")
	for _, w := range writers() {
		for _, table := range w.tables() {
			if strings.HasPrefix(w.name, family+"/") && w.format.hasSchema && table.Name == a.table.Name {
				a.writer = w
				a.table = table
				return true
			}
		}
	}
	return false
}
