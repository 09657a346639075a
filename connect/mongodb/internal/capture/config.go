package capture

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file parses Debezium's properties, and translates them into the options of the client and the reader.
//
// It also builds the aggregation pipeline of the change stream. A stream on a whole deployment reports every
// collection, even if only shop.orders is captured, so the include lists are passed to the server as a $match stage.
// That is only an optimization: the task applies all filters again, because the server's regular expressions differ
// from Go's.

const (
	uriProperty       = "mongodb.connection.string"
	filterOverrides   = "snapshot.collection.filter.overrides"
	signalProperty    = "signal.data.collection"
	chunkSizeProperty = "incremental.snapshot.chunk.size"
	toleranceProperty = "errors.tolerance"
)

// settings are the parsed properties.
type settings struct {
	*cdc.Settings
	cfg connect.Config

	scope                  reader.Namespace
	databases, collections cdc.Filter
	fields                 []fieldRule
	pipeline               []bson.D
	snapshotFilters        map[string]bson.D

	selection string    // the properties that select collections; see selectionOf
	complete  *settings // if set, a snapshot leaves out the collections that these earlier settings select
}

func parseSettings(cfg connect.Config) (*settings, []connect.Problem) {
	s := &settings{cfg: cfg, selection: selectionOf(cfg), snapshotFilters: map[string]bson.D{}}
	// Let package cdc parse the properties that this connector shares with the relational connectors.
	shared := map[string]string{}
	for _, p := range sharedProperties() {
		if value := cfg.String(p.Name); value != "" || p.Default != "" {
			shared[p.Name] = value
		}
	}
	// Pass these two on only if the user has set them. An explicit value, unlike the same default, changes whether an
	// error suspends its collection.
	original := cfg.Original()
	for _, name := range []string{toleranceProperty, cdc.DivergenceProperty} {
		delete(shared, name)
		if value, ok := original[name]; ok {
			shared[name] = value
		}
	}
	shared["snapshot.mode"] = cfg.String("snapshot.mode")
	shared[cdc.RenamedTablesProperty] = "warn" // the reader cannot write a collection's changes under a former name
	common, problems := cdc.Properties().Parse(shared)
	check := func(property string, err error) { problems = append(problems, client.Problem(property, err)...) }
	s.Settings, _ = cdc.NewSettings(common) // its problems concern properties that are not shared

	var err error
	s.databases, err = parseFilter(cfg, "database")
	check("database.include.list", err)
	s.collections, err = parseFilter(cfg, "collection")
	check("collection.include.list", err)
	s.scope, err = parseScope(cfg)
	check("capture.target", err)
	s.pipeline, err = bsondoc.ParseList(cfg.String("cursor.pipeline"))
	check("cursor.pipeline", err)
	for _, property := range []string{"field.exclude.list", "field.renames"} {
		rules, err := parseFieldRules(cfg.List(property), property == "field.renames")
		check(property, err)
		s.fields = append(s.fields, rules...)
	}
	for _, name := range cfg.List(filterOverrides) {
		property := filterOverrides + "." + name
		s.snapshotFilters[name], err = bsondoc.Parse(cfg.Original()[property])
		check(property, err)
	}
	for _, name := range cfg.List(signalProperty) {
		if signals := reader.ParseNamespace(name); signals.Collection == "" || !s.scope.Contains(signals) {
			check(signalProperty, errors.New("must be DATABASE.COLLECTION, within capture.scope"))
		}
	}
	if s.skipsOversized() && cfg.Int("cursor.oversize.skip.threshold") == 0 {
		check("cursor.oversize.skip.threshold", errors.New("must be set with cursor.oversize.handling.mode=skip"))
	}
	if s.uri() == "" {
		check(uriProperty, errors.New("missing connection string, such as mongodb://HOST:27017/?replicaSet=rs0"))
	} else {
		check(uriProperty, client.CheckURI(s.uri()))
	}
	return s, problems
}

// parseFilter parses the include and exclude lists of a kind, which is "database" or "collection".
func parseFilter(cfg connect.Config, kind string) (f cdc.Filter, err error) {
	parse := func(property string) (cdc.Patterns, error) {
		if cfg.String("filters.match.mode") == "regex" {
			return cdc.ParsePatterns(cfg.String(property))
		}
		var literals cdc.Patterns
		for _, name := range cfg.List(property) {
			literal, err := regexp.Compile("^" + regexp.QuoteMeta(name) + "$")
			if err != nil {
				return nil, err
			}
			literals = append(literals, literal)
		}
		return literals, nil
	}
	if f.Include, err = parse(kind + ".include.list"); err != nil {
		return f, err
	}
	if f.Exclude, err = parse(kind + ".exclude.list"); err != nil {
		return f, fmt.Errorf("invalid %s.exclude.list: %w", kind, err)
	}
	if f.Include != nil && f.Exclude != nil {
		return f, fmt.Errorf("cannot be combined with %s.exclude.list; remove one of them", kind)
	}
	return f, nil
}

func parseScope(cfg connect.Config) (reader.Namespace, error) {
	scope := cfg.String("capture.scope")
	target := reader.ParseNamespace(cfg.String("capture.target"))
	switch {
	case scope == "deployment":
		return reader.Namespace{}, nil
	case target.Database == "" || (scope == "collection") != (target.Collection != ""):
		return target, errors.New("must be DATABASE for capture.scope=database, " +
			"and DATABASE.COLLECTION for capture.scope=collection")
	}
	return target, nil
}

func (s *settings) skipsOversized() bool {
	return s.cfg.String("cursor.oversize.handling.mode") == "skip"
}

func (s *settings) captures(name reader.Namespace) bool {
	return s.databases.Match(name.Database) && s.collections.Match(name.String()) && !s.Removed.Match(name.String())
}

func (s *settings) isSignal(name reader.Namespace) bool {
	return slices.Contains(s.cfg.List(signalProperty), name.String())
}

// uri returns the connection string. Configurations for early versions of Debezium have mongodb.hosts instead, in the
// form [SET/]HOST,HOST.
func (s *settings) uri() string {
	hosts := s.cfg.String("mongodb.hosts")
	if uri := s.cfg.String(uriProperty); uri != "" || hosts == "" {
		return uri
	}
	if set, members, named := strings.Cut(hosts, "/"); named {
		return "mongodb://" + members + "/?replicaSet=" + set
	}
	return "mongodb://" + hosts
}

func (s *settings) connection() client.Settings {
	cfg := s.cfg
	base := options.Client().
		SetConnectTimeout(cfg.Millis("mongodb.connect.timeout.ms")).
		SetServerSelectionTimeout(cfg.Millis("mongodb.server.selection.timeout.ms")).
		SetHeartbeatInterval(cfg.Millis("mongodb.heartbeat.frequency.ms"))
	if user := cfg.String("mongodb.user"); user != "" {
		base.SetAuth(options.Credential{
			Username:   user,
			Password:   cfg.String("mongodb.password"),
			AuthSource: cfg.String("mongodb.authsource"),
		})
	}
	store := func(name string) client.Store { return client.StoreOf(cfg, name, name+".password") }
	return client.Settings{
		URI:         s.uri(),
		Base:        base,
		TLS:         cfg.Bool("mongodb.ssl.enabled"),
		StatesTLS:   cfg.IsSet("mongodb.ssl.enabled"),
		AnyHostName: cfg.Bool("mongodb.ssl.invalid.hostname.allowed"),
		Truststore:  store("mongodb.ssl.truststore"),
		Keystore:    store("mongodb.ssl.keystore"),
	}
}

// readsData reports whether the connector writes the documents that exist, and not only changes.
func (s *settings) readsData() bool {
	return !slices.Contains([]string{"no_data", "never"}, s.cfg.String("snapshot.mode"))
}

func (s *settings) readerOptions(c *client.Client) reader.Options {
	cfg := s.cfg
	stream := options.ChangeStream().SetBatchSize(reader.DefaultBatchSize)
	if wait := cfg.Millis("cursor.max.await.time.ms"); wait > 0 {
		stream.SetMaxAwaitTime(wait)
	}
	if mode := cfg.String("capture.mode"); strings.Contains(mode, "update_full") {
		stream.SetFullDocument(options.UpdateLookup)
		if cfg.String("capture.mode.full.update.type") == "post_image" {
			stream.SetFullDocument(options.WhenAvailable)
		}
	}
	if strings.HasSuffix(cfg.String("capture.mode"), "pre_image") {
		stream.SetFullDocumentBeforeChange(options.WhenAvailable)
	}
	if c.AtLeast(6) { // a rename event then shows whether it replaced a collection
		stream.SetShowExpandedEvents(true)
	}
	o := reader.Options{
		Scope:        s.scope,
		Captures:     s.captures,
		Pipeline:     s.stages(),
		Stream:       stream,
		OnDrop:       cfg.String(reader.DropProperty),
		CopyRenamed:  !s.Skips(cdc.Create),
		AllowDiskUse: true,
		SnapshotOnly: cfg.String("snapshot.mode") == "initial_only",
	}
	// A connector that skips deletes is meant to keep removed documents in its topics, so a drop needs no handling,
	// unless the user has explicitly chosen warn or truncate.
	if s.Skips(cdc.Delete) && (o.OnDrop == reader.DropFail || !cfg.IsSet(reader.DropProperty)) {
		o.OnDrop = ""
	}
	return o
}

// query returns how to copy a collection, or nil to leave it out. A collection that was renamed to a captured name is
// always copied, because the stream has no events for its documents.
func (s *settings) query(collection reader.Namespace, renamed bool) *reader.Query {
	if !renamed && (!s.SnapshotTables.Match(collection.String()) || s.isComplete(collection)) {
		return nil
	}
	query := &reader.Query{IDPath: []string{"_id"}}
	if filter, ok := s.snapshotFilters[collection.String()]; ok {
		query.Stages = []bson.D{bsondoc.Of("$match", filter)}
	}
	return query
}

// stages returns the pipeline of the stream.
func (s *settings) stages() []bson.D {
	var size []bson.D
	if s.skipsOversized() {
		for _, image := range []string{"$fullDocument", "$fullDocumentBeforeChange"} {
			fits := bsondoc.Of("$lte", bson.A{
				bsondoc.Of("$bsonSize", image), s.cfg.Int("cursor.oversize.skip.threshold"),
			})
			size = append(size, bsondoc.Of("$match", bsondoc.Of("$expr", fits)))
		}
	}
	switch s.cfg.String("cursor.pipeline.order") {
	case "user_only":
		return slices.Concat(size, s.pipeline)
	case "user_first":
		return slices.Concat(size, s.pipeline, s.ownStages())
	}
	return slices.Concat(size, s.ownStages(), s.pipeline)
}

// ownStages returns the $match stage that drops most uncaptured events on the server. It omits an include list whose
// patterns the server might interpret differently.
func (s *settings) ownStages() []bson.D {
	changes := bsondoc.Of("operationType", bsondoc.Of("$in", bson.A{"insert", "update", "replace", "delete"}))
	var conditions bson.A
	for _, list := range []struct {
		include cdc.Patterns
		name    any
	}{
		{s.databases.Include, "$ns.db"},
		{s.collections.Include, bsondoc.Of("$concat", bson.A{"$ns.db", ".", "$ns.coll"})},
	} {
		if pattern := serverPattern(list.include); pattern != "" {
			match := bson.D{{Key: "input", Value: list.name}, {Key: "regex", Value: bsondoc.Of("$literal", pattern)}}
			conditions = append(conditions, bsondoc.Of("$regexMatch", match))
		}
	}
	if conditions != nil {
		changes = bsondoc.Set(changes, "$expr", bsondoc.Of("$and", conditions))
	}

	// These events pass for all collections, because an uncaptured collection can be renamed to a captured name.
	// Signals pass too, whatever the filters are.
	structure := bsondoc.Of("operationType", bsondoc.Of("$in", bson.A{"create", "drop", "rename", "invalidate"}))
	wanted := bson.A{structure, changes}
	for _, text := range s.cfg.List(signalProperty) {
		name := reader.ParseNamespace(text)
		wanted = append(wanted, bson.D{{Key: "ns.db", Value: name.Database}, {Key: "ns.coll", Value: name.Collection}})
	}
	return []bson.D{bsondoc.Of("$match", bsondoc.Of("$or", wanted))}
}

// serverPattern joins patterns into one regular expression for the server. It returns "" if the result is too long, or
// has an escape sequence that is not known to mean the same in Go and in PCRE.
func serverPattern(patterns cdc.Patterns) string {
	const maxLength = 8000
	var alternatives []string
	for _, p := range patterns {
		alternatives = append(alternatives, "(?:"+p.String()+")")
	}
	joined := strings.Join(alternatives, "|")
	plain := strings.NewReplacer(`\.`, "", `\d`, "", `\w`, "", `\A`, "", `\z`, "").Replace(joined)
	if len(joined) > maxLength || strings.Contains(plain, `\`) {
		return ""
	}
	return joined
}

// formats returns how documents and the fields of an update description are written.
func (s *settings) formats() (document, updatedFields bsondoc.Format) {
	mode := s.cfg.String("json.serialization.mode")
	modes := map[string]bsondoc.Mode{"strict": bsondoc.Strict, "legacy": bsondoc.Strict, "extended": bsondoc.Extended}
	document = bsondoc.Format{Mode: cmp.Or(modes[mode], bsondoc.Relaxed), Compact: true, SignedExponent: true}
	if mode == "legacy" {
		return document, bsondoc.Format{Mode: bsondoc.Relaxed, SignedExponent: true}
	}
	return document, document
}

// EarlierDefaults returns those of change capture.
func EarlierDefaults() []connect.EarlierDefault {
	return client.EarlierDefaults("mongodb.ssl.enabled", func(cfg connect.Config) client.Settings {
		return (&settings{cfg: cfg}).connection()
	})
}
