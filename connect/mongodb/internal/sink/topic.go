package sink

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/logical"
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

	id        idStrategy
	converter *logical.Converter
	// events is the converter for the change events that the topic recognizes without a handler.
	events *logical.Converter

	deletesByID  bool // onNull is deleteByID
	overwritesID bool // the ID strategy replaces the _id of a value
	storesEvents bool // changeProperty is changeStore
	recognizes   bool // change events are applied without a handler
	hasDocuments bool // the last of those was Debezium's for MongoDB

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
	if class := cfg.String(handlerProperty); class != "" {
		t.handler, err = newHandler(class)
		check(handlerProperty, err)
	}
	switch class := cfg.String("delete.writemodel.strategy"); {
	case !cfg.Bool(deleteProperty):
	case class != modelPackage+"DeleteOneDefaultStrategy":
		t.onNull, err = newStrategy(class, idClass, id)
		check("delete.writemodel.strategy", err)
	case strings.HasSuffix(idClass, "KeyStrategy"):
		t.onNull = t.deleteByID
		t.deletesByID = true
	default:
		check(deleteProperty, errors.New("needs a document.id.strategy that uses the key: "+
			"FullKeyStrategy, PartialKeyStrategy, ProvidedInKeyStrategy or UuidProvidedInKeyStrategy"))
	}
	t.id = id
	t.overwritesID = cfg.Bool("document.id.strategy.overwrite.existing")
	t.storesEvents = cfg.String(changeProperty) == changeStore
	t.recognizes = t.handler == nil && t.appliesEvents()
	if t.recognizes && !t.deletesByID {
		check(changeProperty, errors.New("needs delete.on.null.values=true, or a "+handlerProperty+" in its place"))
	}
	t.converter = newConverter(cfg.String(logical.Property), false)
	t.events = newConverter(cfg.String(logical.Property), true)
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
func (t *topic) plan(r *record) (_ reader.Namespace, models []mongo.WriteModel, _ error) {
	n, writes, err := t.locate(r)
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

// locate is plan before the writes are encoded.
func (t *topic) locate(r *record) (n reader.Namespace, _ []write, err error) {
	converter := t.converter
	if t.recognizes && r.ValueSchema != nil {
		if fields := scan(r.Value); fields.IsEnvelope() {
			converter = t.events
		}
	}
	original := r.SinkRecord
	if err := r.convert(converter); err != nil {
		return n, nil, err
	}
	if n, err = t.namespace(r); err != nil {
		return n, nil, err
	}
	writes, err := t.writes(r)
	if err != nil || r.Value != nil || !t.recognizes {
		return n, writes, err
	}
	// A tombstone does not show whether its topic has change events, whose keys are converted.
	r.SinkRecord = original
	unconverted := r.key.data
	if err := r.convert(t.events); err != nil || reflect.DeepEqual(unconverted, r.Key) {
		return n, writes, err
	}
	more, err := t.writes(r)
	return n, append(writes, more...), err
}

func (r *record) convert(c *logical.Converter) error {
	converted, err := c.Record(r.SinkRecord)
	if err == nil && converted != r.SinkRecord {
		r.read(converted)
	}
	return err
}

func (t *topic) writes(r *record) ([]write, error) {
	r.placeholder = &t.placeholder
	handler := t.handler
	if handler == nil {
		handler = t.recognize(r)
	}
	if handler != nil {
		r.isEvent = true
		writes, err := handler(r)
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
		writes, err := t.onValue(r)
		return writes, cmp.Or(err, t.checkDeletable(r))
	case t.recognizes && r.Key == nil: // it follows the delete event of a table without a primary key
		return nil, nil
	case t.onNull == nil:
		return nil, errors.New("the record is a tombstone; to keep a copy, set delete.on.null.values=true and " +
			"document.id.strategy=" + idPackage + "FullKeyStrategy, or else drop tombstones with a transform")
	}
	return t.onNull(r)
}
