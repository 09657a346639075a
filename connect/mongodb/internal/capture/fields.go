package capture

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect/internal/bsondoc"
)

// This file applies field.exclude.list and field.renames to documents and to update descriptions.
//
// A field can appear in several forms. If cards.pin is excluded, pin must be removed from every element of the array
// cards in a whole document. An update event can instead name the path "cards.0.pin", which must be dropped, or set
// "cards.1" to a document that contains pin. Missing any of these forms would leak the value into Kafka.

// fieldRule is an element of field.exclude.list or field.renames.
type fieldRule struct {
	collections *regexp.Regexp
	path        []string
	newName     string // empty to remove the field
}

func parseFieldRules(list []string, renames bool) (rules []fieldRule, err error) {
	const namespaceParts = 2
	form := "DATABASE.COLLECTION.FIELD"
	if renames {
		form += ":NEW"
	}
	for _, element := range list {
		qualified, newName, _ := strings.Cut(element, ":")
		parts := strings.Split(qualified, ".")
		if len(parts) <= namespaceParts || slices.Contains(parts, "") || renames != (newName != "") {
			return nil, fmt.Errorf("invalid field %q: it must have the form %s", element, form)
		}
		// The database and the collection can contain the wildcard *, and ignore case.
		namespace := regexp.QuoteMeta(strings.Join(parts[:namespaceParts], "."))
		collections, err := regexp.Compile("(?i)^" + strings.ReplaceAll(namespace, `\*`, ".*") + "$")
		if err != nil {
			return nil, err
		}
		rules = append(rules, fieldRule{collections: collections, path: parts[namespaceParts:], newName: newName})
	}
	return rules, nil
}

// apply removes or renames the field at path within a value. Where the path crosses an array, it applies to every
// element.
func (r fieldRule) apply(value any, path []string) (_ any, err error) {
	switch v := value.(type) {
	case bson.A:
		for i := range v {
			if v[i], err = r.apply(v[i], path); err != nil {
				return nil, err
			}
		}
	case bson.D:
		i := bsondoc.Index(v, path[0])
		switch {
		case i < 0:
		case len(path) > 1:
			v[i].Value, err = r.apply(v[i].Value, path[1:])
		case r.newName == "":
			return bsondoc.Remove(v, path[0]), nil
		case bsondoc.Has(v, r.newName):
			return nil, fmt.Errorf("field.renames: the document already has a field %q", r.newName)
		default:
			renamed := bson.E{Key: r.newName, Value: v[i].Value}
			return append(bsondoc.Remove(v, path[0]), renamed), nil
		}
	}
	return value, err
}

// follow applies the rule to a dotted path of an update description, which may contain array indexes. If the path names
// the rule's field or something inside it, newPath is the renamed path, or "" if the field is removed. Otherwise
// newPath is unchanged. If the path names an ancestor of the field, below is the remaining path within the updated
// value.
func (r fieldRule) follow(dotted string) (newPath string, below []string) {
	parts := strings.Split(dotted, ".")
	rest := r.path
	for i, part := range parts {
		switch {
		case part == rest[0] && len(rest) > 1:
			rest = rest[1:]
		case part == rest[0] && r.newName == "":
			return "", nil
		case part == rest[0]:
			parts[i] = r.newName
			return strings.Join(parts, "."), nil
		case i == 0 || strings.Trim(part, "0123456789") != "":
			// The path leads elsewhere. A number after the first part is an array index, and is skipped instead.
			return dotted, nil
		}
	}
	return dotted, rest
}

// fieldRules are the rules of one collection.
type fieldRules []fieldRule

// document applies the rules to a whole document.
func (rules fieldRules) document(raw bson.Raw) (bson.Raw, error) {
	return rules.edit(raw, func(r fieldRule, doc bson.D) (bson.D, error) {
		edited, err := r.apply(doc, r.path)
		doc, _ = edited.(bson.D)
		return doc, err
	})
}

// updatedFields applies the rules to a document whose names are dotted paths.
func (rules fieldRules) updatedFields(raw bson.Raw) (bson.Raw, error) {
	return rules.edit(raw, func(r fieldRule, doc bson.D) (_ bson.D, err error) {
		kept := bson.D{}
		for _, field := range doc {
			var below []string
			field.Key, below = r.follow(field.Key)
			if below != nil {
				if field.Value, err = r.apply(field.Value, below); err != nil {
					return nil, err
				}
			}
			if field.Key != "" {
				kept = append(kept, field)
			}
		}
		return kept, nil
	})
}

// edit decodes a document, calls apply for each rule, and encodes the result. Without rules, it decodes nothing.
func (rules fieldRules) edit(raw bson.Raw, apply func(fieldRule, bson.D) (bson.D, error)) (bson.Raw, error) {
	if len(rules) == 0 {
		return raw, nil
	}
	doc := bson.D{}
	err := bson.Unmarshal(raw, &doc)
	for i := 0; i < len(rules) && err == nil; i++ {
		doc, err = apply(rules[i], doc)
	}
	if err != nil {
		return nil, err
	}
	return bson.Marshal(doc)
}

// path returns the new form of a dotted path, or "" if it is removed.
func (rules fieldRules) path(dotted string) string {
	for _, r := range rules {
		dotted, _ = r.follow(dotted)
	}
	return dotted
}
