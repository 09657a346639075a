package source

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file declares the source's properties, and config.go parses them. The Doc strings become the manual's reference.
// The names are the same as in MongoDB's Java connector, so that an existing configuration works unchanged. Properties
// that only tune that connector's threads and queues are accepted and ignored. Its built-in JSON formatters are
// recognized by their class names, but a custom Java class is rejected, because it cannot be loaded.

const (
	formatterPackage = "com.mongodb.kafka.connect.source.json.formatter."
	copyPrefix       = "startup.mode.copy.existing."
	startTime        = "startup.mode.timestamp.start.at.operation.time"
	documentsOnly    = "publish.full.document.only"
	tombstones       = "publish.full.document.only.tombstone.on.delete"
)

// Properties returns the definition of the connector's properties.
func Properties() connect.ConfigDef {
	return slices.Concat(
		client.Properties(),
		configdef.Group("Change stream", streamProperties()),
		configdef.Group("Start", startProperties()),
		configdef.Group("Topics", topicProperties()),
		configdef.Group("Records", recordProperties()),
		cdc.IgnoredIntegers(copyPrefix+"max.threads", copyPrefix+"queue.size", "copy.existing.max.threads",
			"copy.existing.queue.size", "poll.max.batch.size"),
		cdc.Ignored("mongo.errors.log.enable"),
	)
}

func streamProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "database", Doc: "The database to watch. By default the whole deployment is watched."},
		{Name: "collection", Doc: "The collection to watch in that database. By default all are watched."},
		{
			Name:    "pipeline",
			Default: "[]",
			Check:   bsondoc.CheckList,
			Doc:     "Stages of an aggregation, as a JSON array, that the server applies to the events, also to those of a copy.",
		},
		{Name: "collation", Doc: "The collation of that pipeline in the stream, as a JSON object."},
		{
			Name:   "change.stream.full.document",
			Values: []string{"default", "updateLookup", "whenAvailable", "required"},
			Doc:    "Whether an update has `fullDocument`: the document when the event is read, or its stored post-image.",
		},
		{
			Name:   "change.stream.full.document.before.change",
			Values: []string{"default", "off", "whenAvailable", "required"},
			Doc:    "Whether events have `fullDocumentBeforeChange`.",
		},
		client.Flag("change.stream.show.expanded.events", false, "Whether there are events for DDL, such as `create`."),
		client.Count("batch.size", "0", "The most events in a response of the server; 0 means 2000."),
		{
			Name:    "poll.await.time.ms",
			Type:    connect.PropertyLong,
			Default: "5000",
			Check:   connect.AtLeast(1),
			Doc:     "How long the server waits for an event. It does not delay events.",
		},
		{
			Name:    reader.DropProperty,
			Default: reader.DropDelete,
			Values:  []string{reader.DropDelete, reader.DropFail, reader.DropWarn},
			Doc:     "What happens when a collection is dropped, renamed or replaced, if deletes become tombstones.",
		},
	}
}

func startProperties() connect.ConfigDef {
	// Each property of the copy also has an older name, from before startup.mode replaced copy.existing.
	copying := func(p connect.Property) connect.Property {
		p.Aliases = []string{"copy.existing." + p.Name}
		p.Name = copyPrefix + p.Name
		return p
	}
	return connect.ConfigDef{
		{
			Name:   "startup.mode",
			Values: []string{"latest", "timestamp", "copy_existing"},
			Doc:    "Where a connector without an offset starts. The default is `latest`.",
		},
		client.Flag("copy.existing", false, "The older way to choose `copy_existing`."),
		{
			Name: startTime,
			Doc:  "The start for `timestamp`: seconds since 1970, an ISO 8601 instant, or a BSON timestamp in JSON.",
		},
		copying(connect.Property{
			Name:  "pipeline",
			Check: bsondoc.CheckList,
			Doc:   "Stages that a copy applies to the documents before they become events.",
		}),
		copying(connect.Property{
			Name: "namespace.regex",
			Doc:  "A regular expression that occurs in the `DATABASE.COLLECTION` of each collection to copy.",
		}),
		copying(client.Flag("allow.disk.use", true, "Whether a copy may use temporary files on the server.")),
		{
			Name: "offset.partition.name",
			Doc: "The name under which the offset is stored. By default it has the hosts, the database and the collection, " +
				"so **changing the hosts starts the connector from the beginning**.",
		},
	}
}

func topicProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "topic.prefix", Doc: "The first part of each topic's name."},
		{Name: "topic.suffix", Doc: "The last part of each topic's name."},
		{Name: "topic.separator", Default: ".", Doc: "The separator between the parts."},
		{
			Name: "topic.namespace.map",
			Doc: "A JSON object that replaces `DATABASE.COLLECTION` in topic names. Its keys are tried in this order: the collection, " +
				"the database, `/` and a regular expression, `*`. The value of a regular expression may contain `{db}`, `{coll}`, " +
				"`{sep}`, `{sep_coll}`, `{coll_sep}` and `{sep_coll_sep}`.",
		},
		{
			Name:        "topic.mapper",
			Default:     "com.mongodb.kafka.connect.source.topic.mapping.DefaultTopicMapper",
			Unsupported: client.NoClasses + "; use topic.namespace.map or a transform",
		},
		client.Count("heartbeat.interval.ms", "0",
			"How often to write a heartbeat; 0 means never. Offsets advance without them."),
		{Name: "heartbeat.topic.name", Default: "__mongodb_heartbeats", Doc: "The topic of heartbeats."},
	}
}

func recordProperties() connect.ConfigDef {
	formats := []string{"json", "bson", "schema"}
	return connect.ConfigDef{
		client.Flag(documentsOnly, false,
			"Whether the value is the document, as with `updateLookup`, and not the event."),
		client.Flag(tombstones, false, "Whether a delete then becomes a tombstone. Otherwise it has no record."),
		client.Flag("change.stream.document.key.as.key", true,
			"Whether a key in JSON or BSON is the event's `documentKey`, and not its resume token."),
		client.Flag(shardKeyProperty, false,
			"Whether that key has the shard key beside `_id`. If this is not set, it does unless the source copies "+
				"existing documents, whose keys have only `_id`."),
		{
			Name:    "output.format.key",
			Default: "json",
			Values:  formats,
			Doc:     "Whether the key is a string, bytes or a struct.",
		},
		{Name: "output.format.value", Default: "json", Values: formats, Doc: "The same for the value."},
		{
			Name:    "output.json.formatter",
			Default: formatterPackage + "DefaultJson",
			Values: []string{
				formatterPackage + "DefaultJson",
				formatterPackage + "ExtendedJson",
				formatterPackage + "SimplifiedJson",
			},
			Doc: "The dialect of JSON.",
		},
		{
			Name: "output.schema.key",
			Doc:  "The Avro schema of a key, which selects fields of the event. The default has `_id`.",
		},
		{Name: "output.schema.value", Doc: "The Avro schema of a value. The default has the fields of an event."},
		client.Flag("output.schema.infer.value", false, "Whether each value gets a schema that is inferred from it."),
		{
			Name:   "mongo.errors.tolerance",
			Values: []string{"none", "all"},
			Doc:    "Whether an event that does not fit its schema is skipped. The default is `errors.tolerance`.",
		},
		{
			Name:    "mongo.errors.deadletterqueue.topic.name",
			Aliases: []string{"errors.deadletterqueue.topic.name"},
			Doc:     "The topic that receives the skipped events as JSON.",
		},
	}
}
