package source

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/text/java"
)

// This file parses the source's properties, and translates them into the options of package reader.
//
// The same connector serves two uses. By default it publishes raw change events, and a consumer sees a drop or a rename
// as an event. With publish.full.document.only it publishes only documents, so the consumer would never learn of
// either. The reader must then copy a renamed collection, and if deletes become tombstones, also apply a drop.

// settings are the parsed properties.
type settings struct {
	cfg   connect.Config
	scope reader.Namespace

	pipeline, copyPipeline []bson.D
	copyNames              *regexp.Regexp
	collation              *options.Collation
	startTime              bson.Timestamp

	topics     *topicMapper
	key, value *output
	// omitsShardKey reduces the key of an event to its _id.
	omitsShardKey bool
}

func parseSettings(cfg connect.Config) (_ *settings, problems []connect.Problem) {
	check := func(property string, err error) { problems = append(problems, client.Problem(property, err)...) }
	s := &settings{
		cfg:   cfg,
		scope: reader.Namespace{Database: cfg.String("database"), Collection: cfg.String("collection")},
	}
	if s.scope.Database == "" && s.scope.Collection != "" {
		check("collection", errors.New("needs the property database"))
	}
	s.omitsShardKey = !cfg.Bool(shardKeyProperty) && (s.copies() || cfg.IsSet(shardKeyProperty))
	var err error
	s.pipeline, err = bsondoc.ParseSetting(cfg.String("pipeline"), bsondoc.ParseList)
	check("pipeline", err)
	s.copyPipeline, err = bsondoc.ParseSetting(cfg.String(copyPrefix+"pipeline"), bsondoc.ParseList)
	check(copyPrefix+"pipeline", err)
	s.copyNames, err = java.Search(cfg.String(copyPrefix + "namespace.regex"))
	check(copyPrefix+"namespace.regex", err)
	s.collation, err = parseCollation(cfg.String("collation"))
	check("collation", err)
	s.startTime, err = parseTime(cfg.String(startTime))
	check(startTime, err)
	s.topics, err = newTopicMapper(cfg)
	check("topic.namespace.map", err)
	s.key, err = newOutput(cfg, "key", defaultKeySchema)
	check("output.schema.key", err)
	s.value, err = newOutput(cfg, "value", defaultValueSchema)
	check("output.schema.value", err)
	return s, problems
}

const shardKeyProperty = "ottla.key.has.shard.key"

// EarlierDefaults returns the settings that keep an existing connector as it is.
func EarlierDefaults() []connect.EarlierDefault {
	drops := reader.EarlierDrops(func(cfg connect.Config) bool { return (&settings{cfg: cfg}).mirrors() })
	return append(client.EarlierDefaults(client.TLSProperty, client.FromProperties), drops, connect.EarlierDefault{
		Version:  1,
		Property: shardKeyProperty,
		Value:    "true",
		Applies: func(cfg connect.Config) bool {
			isReplicaSet := strings.Contains(strings.ToLower(cfg.String(client.URIProperty)), "replicaset=")
			return (&settings{cfg: cfg}).copies() && !isReplicaSet
		},
		Risk: "a copied document of a sharded collection has another key than its later records",
	})
}

func parseCollation(text string) (*options.Collation, error) {
	if text == "" {
		return nil, nil
	}
	doc, err := bsondoc.Parse(text)
	if err != nil {
		return nil, err
	}
	for i := range doc {
		doc[i].Key = strings.ToLower(doc[i].Key) // the driver matches struct fields by lower-case names
	}
	raw, err := bson.Marshal(doc)
	if err != nil {
		return nil, err
	}
	collation := new(options.Collation)
	return collation, bson.Unmarshal(raw, collation)
}

// parseTime parses a start time: seconds since 1970, an RFC 3339 time, or a BSON timestamp in JSON.
func parseTime(text string) (bson.Timestamp, error) {
	if text == "" {
		return bson.Timestamp{}, nil
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil {
		text = strconv.FormatInt(at.Unix(), 10)
	}
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		// The zero timestamp would mean the present.
		return bson.Timestamp{T: max(1, uint32(seconds))}, nil
	}
	v, _ := bsondoc.ParseValue(text) // nil after an error
	timestamp, ok := v.(bson.Timestamp)
	if !ok {
		return timestamp, errors.New(`must be like 30, 1970-01-01T00:00:30Z or {"$timestamp": {"t": 30, "i": 0}}`)
	}
	return timestamp, nil
}

// copies reports whether the connector starts by copying the existing documents.
func (s *settings) copies() bool {
	mode := s.cfg.String("startup.mode")
	return mode == "copy_existing" || mode == "" && s.cfg.Bool("copy.existing")
}

// mirrors reports whether the last record of each key is meant to be the state of its document.
func (s *settings) mirrors() bool { return s.cfg.Bool(documentsOnly) && s.cfg.Bool(tombstones) }

// partition returns the source partition, which is named as in the Java connector so that either finds the offset.
func (s *settings) partition() connect.SourcePartition {
	uri, _ := client.ParseURI(s.cfg.String(client.URIProperty)) // it has passed its Check
	name := cmp.Or(s.cfg.String("offset.partition.name"), uri.Servers()+"/"+s.scope.String())
	return connect.NewSourcePartition(map[string]any{"ns": name})
}

// copiesRenamed reports whether a collection is copied after a rename. That is unnecessary if the consumer receives the
// rename event, and has not asked for existing documents.
func (s *settings) copiesRenamed() bool { return s.copies() || s.cfg.Bool(documentsOnly) }

// hidesTemporary reports whether the events of the server's temporary collections, as for $out, are dropped. That is
// safe only if the target is copied after the rename. A user's pipeline could filter out the rename event.
func (s *settings) hidesTemporary() bool { return s.copiesRenamed() && len(s.pipeline) == 0 }

func (s *settings) readerOptions() reader.Options {
	cfg := s.cfg
	stream := options.ChangeStream().
		SetBatchSize(int32(cmp.Or(cfg.Int("batch.size"), reader.DefaultBatchSize))).
		SetMaxAwaitTime(cfg.Millis("poll.await.time.ms"))
	if mode := cfg.String("change.stream.full.document"); cfg.Bool(documentsOnly) {
		stream.SetFullDocument(options.UpdateLookup)
	} else if mode != "" && mode != "default" {
		stream.SetFullDocument(options.FullDocument(mode))
	}
	if mode := cfg.String("change.stream.full.document.before.change"); mode != "" && mode != "default" {
		stream.SetFullDocumentBeforeChange(options.FullDocument(mode))
	}
	if cfg.Bool("change.stream.show.expanded.events") {
		stream.SetShowExpandedEvents(true)
	}
	if s.collation != nil {
		stream.SetCollation(*s.collation)
	}
	o := reader.Options{
		Scope:        s.scope,
		Captures:     func(reader.Namespace) bool { return true },
		Pipeline:     s.pipeline,
		Stream:       stream,
		CopyRenamed:  s.copiesRenamed(),
		Query:        s.query,
		AllowDiskUse: cfg.Bool(copyPrefix + "allow.disk.use"),
	}
	if s.mirrors() {
		if o.OnDrop = cfg.String(reader.DropProperty); o.OnDrop == reader.DropDelete {
			o.OnDrop = reader.DropTruncate
		}
	}
	return o
}

// query returns the aggregation that copies a collection. It wraps each document in an insert event on the server, so
// that the user's pipeline, which is written for change events, applies to copied documents too.
func (s *settings) query(collection reader.Namespace, _ bool) *reader.Query {
	if !s.copyNames.MatchString(collection.String()) {
		return nil
	}
	namespace := bson.D{{Key: "db", Value: collection.Database}, {Key: "coll", Value: collection.Collection}}
	event := bson.D{
		{Key: "_id", Value: bson.D{{Key: "_id", Value: "$_id"}, {Key: "copyingData", Value: true}}},
		{Key: "operationType", Value: "insert"},
		{Key: "ns", Value: bsondoc.Of("$literal", namespace)},
		{Key: "documentKey", Value: bsondoc.Of("_id", "$_id")},
		{Key: "fullDocument", Value: "$$ROOT"},
	}
	// The server accepts the stage that splits large events only in a change stream.
	shared := slices.DeleteFunc(slices.Clone(s.pipeline), func(stage bson.D) bool {
		return bsondoc.Has(stage, reader.SplitStage)
	})
	wrap := bsondoc.Of("$replaceRoot", bsondoc.Of("newRoot", event))
	query := &reader.Query{Stages: slices.Concat(s.copyPipeline, []bson.D{wrap}, shared)}
	// A copy can resume after an _id only if its pipeline just filters. Any other stage could change the IDs or their
	// order.
	if !slices.ContainsFunc(s.copyPipeline, func(stage bson.D) bool { return !bsondoc.Has(stage, "$match") }) {
		query.IDPath = []string{"_id", "_id"}
	}
	return query
}
