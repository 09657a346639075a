package iceberg

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
)

// A sink that copies a whole database derives the names of its tables from a template. With "lake.${source.table}", the
// change events of public.orders go to lake.orders. The names must be stable across releases, because another name
// would start a new table.

const nameFormatProperty = "ottla.table.name.format"

// The variables of a name format.
const (
	topicVariable      = "topic"
	databaseVariable   = "source.db"
	schemaVariable     = "source.schema"
	tableVariable      = "source.table"
	collectionVariable = "source.collection"
)

// An origin is the topic and the source table of a record, which supply the variables of a name format. createTables
// stores it in the table, as JSON.
type origin struct {
	Topic string `json:"topic"`
	rowchange.TableID
}

// value returns the value of a variable, and whether there is such a variable.
func (o origin) value(variable string) (_ string, known bool) {
	switch variable {
	case topicVariable:
		// A dot would start a namespace. Replacing it is unambiguous, because Kafka does not allow two topics whose
		// names differ only in dots and underscores.
		return strings.ReplaceAll(o.Topic, ".", "_"), true
	case databaseVariable:
		return o.Database, true
	case schemaVariable:
		// MySQL and MongoDB have no schemas within a database.
		return cmp.Or(o.Schema, o.Database), true
	case tableVariable, collectionVariable:
		return o.Table, true
	}
	return "", false
}

// A nameFormat names the table of each source table, as "lake.${source.table}" does.
type nameFormat struct {
	texts     []string // before, between and after the variables
	variables []string
	// plain is set for AWS Glue and S3 Tables, whose names have only lower-case letters, digits and underscores.
	plain bool
}

// nameFormatOf returns nil if the config has no format.
func nameFormatOf(cfg connect.Config) *nameFormat {
	f, err := parseNameFormat(cfg.String(nameFormatProperty))
	if err != nil { // validation has rejected any other invalid format than ""
		return nil
	}
	f.plain = slices.Contains([]string{"glue", "s3tables"}, cfg.String(catalogPrefix+"rest.signing-name"))
	return f
}

func checkNameFormat(text string) error {
	if text == "" {
		return nil
	}
	_, err := parseNameFormat(text)
	return err
}

func parseNameFormat(text string) (*nameFormat, error) {
	parts := strings.Split(text, "${")
	f := &nameFormat{texts: []string{parts[0]}}
	for _, part := range parts[1:] {
		variable, after, closed := strings.Cut(part, "}")
		if _, known := (origin{}).value(variable); !known || !closed {
			return nil, fmt.Errorf("invalid variable %q; use ${%s}, ${%s}, ${%s} or ${%s}",
				variable, databaseVariable, schemaVariable, tableVariable, topicVariable)
		}
		f.variables = append(f.variables, variable)
		f.texts = append(f.texts, after)
	}
	// Values never add a dot, so any sample value shows whether the result has a namespace.
	if _, err := iceberg.ParseIdentifier(strings.Join(f.texts, "x")); err != nil {
		return nil, errors.New("it must have a namespace and a name, such as lake.${source.table}")
	}
	return f, nil
}

// needsSource reports whether the format has a source.* variable, whose value only a change event has.
func (f *nameFormat) needsSource() bool {
	return slices.ContainsFunc(f.variables, func(variable string) bool { return variable != topicVariable })
}

func (f *nameFormat) expand(o origin) (string, error) {
	name := f.texts[0]
	for i, variable := range f.variables {
		value, _ := o.value(variable)
		if value == "" {
			return "", fmt.Errorf("%s has ${%s}, but the record is not a change event with that field; remove the "+
				"transform that unwraps the events, or use ${%s}", nameFormatProperty, variable, topicVariable)
		}
		name += f.escape(value) + f.texts[i+1]
	}
	return name, nil
}

// escape makes a name from the source safe as part of a table's name. A dot would start another namespace, and catalogs
// put names into URLs and paths. A name that has to change gets a hash, so that "a.b" and "a_b" remain two tables.
func (f *nameFormat) escape(name string) string {
	escaped := strings.Map(func(r rune) rune {
		isPlain := r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r))
		switch {
		case f.plain && isPlain:
			return unicode.ToLower(r)
		case f.plain, unicode.IsControl(r), strings.ContainsRune(`./\%?#`, r):
			return '_'
		}
		return r
	}, name)
	if escaped == name {
		return name
	}
	return fmt.Sprintf("%s_%08x", escaped, shortHash(name))
}
