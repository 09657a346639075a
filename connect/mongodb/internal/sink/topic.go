package sink

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/data/change"
)

// topic is how the records of one topic become writes.
type topic struct {
	cfg         connect.Config
	tolerant    bool
	processors  []processor
	placeholder change.Placeholder
	// handler is set for change events, and replaces the other two. onNull is nil if a tombstone is an error.
	handler, onValue, onNull strategy

	bulkWrites int64 // for the rate limit
}

// newTopic applies the overrides of a topic to the connector's properties.
func newTopic(connector connect.Config, name string) (*topic, []connect.Problem) {
	properties := connector.Original()
	maps.Copy(properties, connector.WithPrefix(overridePrefix+name+"."))
	cfg, problems := topicProperties().Parse(properties)
	if len(problems) > 0 {
		return nil, problems
	}
	check := func(property string, err error) { problems = append(problems, client.Problem(property, err)...) }
	tolerance := cmp.Or(cfg.String("mongo.errors.tolerance"), strings.TrimSpace(properties["errors.tolerance"]), "none")
	t := &topic{cfg: cfg, tolerant: !strings.EqualFold(tolerance, "none")}
	placeholder, err := change.ParsePlaceholder(cfg.String(placeholderProperty))
	check(placeholderProperty, err)
	t.placeholder = placeholder
	check("namespace.mapper", t.checkMapper())
	id, err := newIDStrategy(cfg)
	check("document.id.strategy", err)
	idClass := simpleName(cfg.String("document.id.strategy"), idPackage)
	t.processors, err = newProcessors(cfg, id)
	check("post.processor.chain", err)
	t.onValue, err = newStrategy(cfg.String("writemodel.strategy"), idClass, id)
	check("writemodel.strategy", err)
	if class := cfg.String("change.data.capture.handler"); class != "" {
		t.handler, err = newHandler(class)
		check("change.data.capture.handler", err)
	}
	switch class := cfg.String("delete.writemodel.strategy"); {
	case !cfg.Bool("delete.on.null.values"):
	case class != modelPackage+"DeleteOneDefaultStrategy":
		t.onNull, err = newStrategy(class, idClass, id)
		check("delete.writemodel.strategy", err)
	case strings.HasSuffix(idClass, "KeyStrategy"):
		t.onNull = deleteByID(id)
	default:
		check("delete.on.null.values", errors.New("needs a document.id.strategy that uses the key: "+
			"FullKeyStrategy, PartialKeyStrategy, ProvidedInKeyStrategy or UuidProvidedInKeyStrategy"))
	}
	return t, problems
}

// checkTopics returns the problems of the connector's properties and of those of each topic with overrides.
func checkTopics(cfg connect.Config) []connect.Problem {
	_, problems := newTopic(cfg, "")
	if len(problems) > 0 {
		return problems
	}
	known := []string{"errors.tolerance", "errors.log.enable"}
	for _, p := range topicProperties() {
		known = append(known, p.Name)
	}
	slices.SortFunc(known, func(a, b string) int { return len(b) - len(a) }) // the longest ending wins
	for _, override := range slices.Sorted(maps.Keys(cfg.WithPrefix(overridePrefix))) {
		i := slices.IndexFunc(known, func(name string) bool { return strings.HasSuffix(override, "."+name) })
		if i < 0 {
			problems = append(problems, connect.Problem{
				Property: overridePrefix + override,
				Message:  "does not end with a property that can be set for one topic",
			})
			continue
		}
		name := strings.TrimSuffix(override, "."+known[i])
		_, found := newTopic(cfg, name)
		for _, p := range found {
			p.Property = overridePrefix + name + "." + p.Property
			if !slices.Contains(problems, p) {
				problems = append(problems, p)
			}
		}
	}
	return problems
}

// nameField returns the part and the path of the field that names the database or the collection.
func (t *topic) nameField(kind string) (part, path string) {
	if t.cfg.String("namespace.mapper") != mapperPackage+"FieldPathNamespaceMapper" {
		return "", ""
	}
	if path := t.cfg.String("namespace.mapper.key." + kind + ".field"); path != "" {
		return "key", path
	}
	return "value", t.cfg.String("namespace.mapper.value." + kind + ".field")
}

func (t *topic) checkMapper() error {
	named := false
	for _, kind := range []string{"database", "collection"} {
		part, path := t.nameField(kind)
		if part == "key" && t.cfg.String("namespace.mapper.value."+kind+".field") != "" {
			return fmt.Errorf("the %s can come from the key or from the value, not both", kind)
		}
		named = named || path != "" || part == ""
	}
	if !named {
		return errors.New("needs a field, such as namespace.mapper.value.collection.field")
	}
	return checkNamespace(reader.Namespace{
		Database:   t.cfg.String("database"),
		Collection: cmp.Or(t.cfg.String("collection"), "c"),
	})
}

func checkNamespace(n reader.Namespace) error {
	const (
		maxDatabaseBytes  = 63
		maxNamespaceBytes = 255
	)
	if n.Database == "" || len(n.Database) > maxDatabaseBytes || strings.ContainsAny(n.Database, "/\\. \"$\x00") {
		return fmt.Errorf("invalid database name %.100q", n.Database)
	}
	if n.Collection == "" || len(n.String()) > maxNamespaceBytes || strings.ContainsAny(n.Collection, "$\x00") ||
		strings.HasPrefix(n.Collection, "system.") || n.Collection[0] == '.' {
		return fmt.Errorf("invalid collection name %.100q", n.Collection)
	}
	return nil
}

func (t *topic) name(r *record, kind, byDefault string) (string, error) {
	part, path := t.nameField(kind)
	if path == "" {
		return byDefault, nil
	}
	doc, err := r.part(part).document()
	field, _ := bsondoc.Lookup(doc, path)
	name, ok := field.(string)
	switch {
	case ok || err != nil:
		return name, err
	case t.cfg.Bool("namespace.mapper.error.if.invalid"):
		return "", fmt.Errorf("the %s has no string at %s, which names the %s", part, path, kind)
	}
	return byDefault, nil
}

func (t *topic) namespace(r *record) (reader.Namespace, error) {
	database, databaseErr := t.name(r, "database", t.cfg.String("database"))
	collection, collectionErr := t.name(r, "collection", cmp.Or(t.cfg.String("collection"), r.Topic))
	n := reader.Namespace{Database: database, Collection: collection}
	// A record must not send itself to the databases that hold users and the cluster's state.
	if database != t.cfg.String("database") && slices.Contains([]string{"admin", "config", "local"}, database) {
		return n, fmt.Errorf("a record cannot choose the database %s", database)
	}
	return n, cmp.Or(databaseErr, collectionErr, checkNamespace(n))
}

// plan returns where and what to write for a record.
func (t *topic) plan(r *record) (n reader.Namespace, models []mongo.WriteModel, err error) {
	if n, err = t.namespace(r); err != nil {
		return n, nil, err
	}
	writes, err := t.writes(r)
	if err != nil {
		return n, nil, err
	}
	for _, w := range writes {
		model, err := w.model()
		if err != nil {
			return n, nil, err
		}
		models = append(models, model)
		r.keeps = r.keeps || w.kept != nil
	}
	return n, models, nil
}

func (t *topic) writes(r *record) ([]write, error) {
	r.placeholder = &t.placeholder
	if t.handler != nil {
		writes, err := t.handler(r)
		if len(writes) == 1 && writes[0].operation == deleteAll {
			r.truncates = true
			return writes, nil
		}
		if t.cfg.Bool("change.data.capture.handler.remove.null.values") {
			writes = removeNulls(writes)
		}
		return writes, err
	}
	for _, process := range t.processors {
		if err := process(r); err != nil {
			return nil, err
		}
	}
	switch {
	case r.Value != nil:
		return t.onValue(r)
	case t.onNull == nil:
		return nil, errors.New(
			"the record is a tombstone; set delete.on.null.values=true, or drop tombstones with a transform")
	}
	return t.onNull(r)
}
