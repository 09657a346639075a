package sink

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/internal/text/java"
)

// idStrategy returns the _id of a record's document.
type idStrategy func(r *record) (any, error)

// processor changes the documents of a record.
type processor func(r *record) error

func unknownClass(class string) error {
	return fmt.Errorf("the class %q is not built in, and %s", class, client.NoClasses)
}

// simpleName returns the name of a class within a package, or "" if it is in another.
func simpleName(class, javaPackage string) string {
	if name, ok := strings.CutPrefix(class, javaPackage); ok {
		return name
	}
	return ""
}

func newIDStrategy(cfg connect.Config) (idStrategy, error) {
	class := cfg.String("document.id.strategy")
	switch simpleName(class, idPackage) {
	case "BsonOidStrategy":
		return ownID(func(r *record) any { return r.objectID() }), nil
	case "UuidStrategy":
		return ownID(func(r *record) any { return r.uuid(cfg.String("document.id.strategy.uuid.format")) }), nil
	case "KafkaMetaDataStrategy":
		return ownID(func(r *record) any { return r.coordinates("#") }), nil
	case "FullKeyStrategy":
		return fullKey, nil
	case "PartialKeyStrategy":
		return partialID(cfg, "key")
	case "PartialValueStrategy":
		return partialID(cfg, "value")
	case "ProvidedInKeyStrategy":
		return providedID("key"), nil
	case "ProvidedInValueStrategy":
		return providedID("value"), nil
	case "UuidProvidedInKeyStrategy":
		return providedUUID("key"), nil
	case "UuidProvidedInValueStrategy":
		return providedUUID("value"), nil
	}
	return nil, unknownClass(class)
}

// ownID returns a strategy that gives each record a document of its own.
func ownID(generate func(*record) any) idStrategy {
	return func(r *record) (any, error) {
		r.hasOwnID = true
		return generate(r), nil
	}
}

func (r *record) coordinates(separator string) string {
	return fmt.Sprint(r.Topic, separator, r.Origin.Partition, separator, r.Origin.Offset)
}

func partialID(cfg connect.Config, part string) (idStrategy, error) {
	own := "document.id.strategy.partial." + part + ".projection."
	shared := part + ".projection."
	kind := cmp.Or(cfg.String(own+"type"), cfg.String(shared+"type"), "none")
	if kind == "none" {
		return nil, fmt.Errorf("a partial ID needs %stype=allowlist or blocklist", own)
	}
	list := cfg.List(own + "list")
	if list == nil {
		list = cfg.List(shared + "list")
	}
	return projectedID(part, newProjection(kind == "allowlist" || kind == "whitelist", list)), nil
}

// fullKey also accepts a key that is a number or plain text, such as that of a SQL table.
func fullKey(r *record) (any, error) {
	switch key := r.key.data.(type) {
	case nil, []byte, []any, *connect.Struct, connect.Map:
	case string:
		if key != "" && !strings.HasPrefix(strings.TrimSpace(key), "{") {
			return key, nil
		}
	default:
		return r.key.toBSON(key)
	}
	return projectedID("key", projection{})(r)
}

func projectedID(part string, p projection) idStrategy {
	return func(r *record) (any, error) {
		doc, err := r.part(part).document()
		id := p.apply(doc)
		if err == nil && len(id) == 0 { // all such records would overwrite one document
			err = fmt.Errorf("the %s has none of the fields from which document.id.strategy makes the ID", part)
		}
		return id, err
	}
}

func providedID(part string) idStrategy {
	return func(r *record) (any, error) {
		doc, err := r.part(part).document()
		id := bsondoc.Get(doc, "_id")
		if err == nil && id == nil {
			err = fmt.Errorf("the %s has no _id, which document.id.strategy needs", part)
		}
		return id, err
	}
}

func providedUUID(part string) idStrategy {
	return func(r *record) (any, error) {
		id, err := providedID(part)(r)
		binary, _ := id.(bson.Binary)
		if err != nil || binary.Subtype == bson.TypeBinaryUUID || binary.Subtype == bson.TypeBinaryUUIDOld {
			return id, err
		}
		text, _ := id.(string)
		if uuid, ok := bsondoc.ParseUUID(text); ok {
			return uuid, nil
		}
		return nil, fmt.Errorf("the _id of the %s is not a UUID", part)
	}
}

func newProcessors(cfg connect.Config, id idStrategy) (chain []processor, err error) {
	classes := cfg.List("post.processor.chain")
	if adder := processorPackage + "DocumentIdAdder"; !slices.Contains(classes, adder) {
		classes = slices.Insert(classes, 0, adder)
	}
	for _, class := range classes {
		next, err := newProcessor(cfg, class, id)
		if err != nil {
			return nil, err
		}
		chain = append(chain, next)
	}
	return chain, nil
}

func newProcessor(cfg connect.Config, class string, id idStrategy) (processor, error) {
	projector := func(part string, allow bool) processor {
		p := newProjection(allow, cfg.List(part+".projection.list"))
		return func(r *record) error {
			return r.part(part).edit(func(doc bson.D) (bson.D, error) { return p.apply(doc), nil })
		}
	}
	switch simpleName(class, processorPackage) {
	case "DocumentIdAdder":
		return idAdder(id, cfg.Bool("document.id.strategy.overwrite.existing")), nil
	case "AllowListKeyProjector", "WhitelistKeyProjector":
		return projector("key", true), nil
	case "AllowListValueProjector", "WhitelistValueProjector":
		return projector("value", true), nil
	case "BlockListKeyProjector", "BlacklistKeyProjector":
		return projector("key", false), nil
	case "BlockListValueProjector", "BlacklistValueProjector":
		return projector("value", false), nil
	case "NullFieldValueRemover":
		return func(r *record) error {
			return r.value.edit(func(doc bson.D) (bson.D, error) { return withoutNulls(doc), nil })
		}, nil
	case "KafkaMetaAdder":
		return addMetadata, nil
	case "field.renaming.RenameByMapping":
		return renameByMapping(cfg.String("field.renamer.mapping"))
	case "field.renaming.RenameByRegExp":
		return renameByPattern(cfg.String("field.renamer.regexp"))
	}
	return nil, unknownClass(class)
}

func idAdder(strategy idStrategy, overwrite bool) processor {
	return func(r *record) error {
		return r.value.edit(func(doc bson.D) (bson.D, error) {
			if !overwrite && bsondoc.Has(doc, "_id") {
				r.broughtID = true
				return doc, nil
			}
			id, err := strategy(r)
			return bsondoc.Set(doc, "_id", id), err
		})
	}
}

func addMetadata(r *record) error {
	return r.value.edit(func(doc bson.D) (bson.D, error) {
		doc = bsondoc.Set(doc, "topic-partition-offset", r.coordinates("-"))
		if !r.Timestamp.IsZero() {
			doc = bsondoc.Set(doc, "CREATE_TIME", r.Timestamp.UnixMilli())
		}
		return doc, nil
	})
}

// parseRules returns the strings with these names in each object of a JSON array.
func parseRules(text string, names ...string) (rules [][]string, err error) {
	list, err := bsondoc.ParseSetting(text, bsondoc.ParseList)
	for _, object := range list {
		var rule []string
		for _, name := range names {
			value, ok := bsondoc.Get(object, name).(string)
			if !ok {
				return nil, fmt.Errorf("each rule of a renamer needs the strings %s", strings.Join(names, ", "))
			}
			rule = append(rule, value)
		}
		rules = append(rules, rule)
	}
	return rules, err
}

func renameByMapping(text string) (processor, error) {
	rules, err := parseRules(text, "oldName", "newName")
	names := map[string]string{}
	for _, rule := range rules {
		names[rule[0]] = rule[1]
	}
	return renamer(func(path, name string) string { return cmp.Or(names[path], name) }).process, err
}

func renameByPattern(text string) (processor, error) {
	type replacement struct {
		path, pattern *regexp.Regexp
		template      string
	}
	rules, err := parseRules(text, "regexp", "pattern", "replace")
	var replacements []replacement
	for _, rule := range rules {
		path, pathErr := java.Pattern(rule[0])
		pattern, patternErr := java.Search(rule[1])
		if err := errors.Join(pathErr, patternErr); err != nil {
			return nil, err
		}
		template, err := java.Replacement(pattern, rule[2])
		if err != nil {
			return nil, err
		}
		replacements = append(replacements, replacement{path: path, pattern: pattern, template: template})
	}
	return renamer(func(path, name string) string {
		for _, r := range replacements {
			if r.path.MatchString(path) {
				name = r.pattern.ReplaceAllString(name, r.template)
			}
		}
		return name
	}).process, err
}

// renamer returns the new name of a field, whose path starts with "key." or "value.".
type renamer func(path, name string) string

func (rename renamer) process(r *record) error {
	value := r.value.edit(func(doc bson.D) (bson.D, error) { return rename.apply("value", doc) })
	if _, err := r.key.document(); err != nil {
		return value // a key that is not a document has no fields to rename
	}
	return errors.Join(value, r.key.edit(func(doc bson.D) (bson.D, error) { return rename.apply("key", doc) }))
}

// apply returns a new document. As in Java, the renamed fields come last.
func (rename renamer) apply(path string, doc bson.D) (_ bson.D, err error) {
	kept := bson.D{}
	var moved bson.D
	for _, field := range doc {
		name := rename(path+"."+field.Key, field.Key)
		if nested, ok := field.Value.(bson.D); ok {
			if field.Value, err = rename.apply(path+"."+name, nested); err != nil {
				return nil, err
			}
		}
		if name == field.Key {
			kept = append(kept, field)
		} else {
			moved = append(moved, bson.E{Key: name, Value: field.Value})
		}
	}
	for _, field := range moved {
		if bsondoc.Has(kept, field.Key) {
			return nil, fmt.Errorf("cannot rename a field: %s already has a field %q", path, field.Key)
		}
		kept = append(kept, field)
	}
	return kept, nil
}
