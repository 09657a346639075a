package capture

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file declares the connector's properties, and config.go parses them. The Doc strings become the manual's
// reference. The names are Debezium's, so that an existing configuration works unchanged. A property that only tunes
// Debezium's implementation, such as max.queue.size, is accepted and ignored. A property that would change the records,
// such as a custom Java class, is rejected, because ignoring it would silently give the user other results.

// Properties returns the definition of the connector's properties.
func Properties() connect.ConfigDef {
	return slices.Concat(
		configdef.Group("Connection", connectionProperties()),
		configdef.Group("Topics and records", sharedProperties()),
		configdef.Group("Collections and fields", filterProperties()),
		configdef.Group("Snapshot and stream", streamProperties()),
		configdef.Group("Incremental snapshots", signalProperties()),
		unsupportedProperties(),
		cdc.IgnoredIntegers(
			"mongodb.poll.interval.ms", "mongodb.socket.timeout.ms",
			"max.queue.size", "max.queue.size.in.bytes", "max.batch.size", "poll.interval.ms",
			"snapshot.fetch.size", "snapshot.max.threads", "snapshot.delay.ms", "streaming.delay.ms",
			"retriable.restart.connector.wait.ms", "errors.max.retries", "topic.cache.size"),
		cdc.Ignored("mongodb.members.auto.discover",
			"topic.transaction", "mongodb.connection.mode", "mongodb.ssl.keystore.type", "mongodb.ssl.truststore.type",
			"field.name.adjustment.mode", "incremental.snapshot.watermarking.strategy",
			"custom.metric.tags", "internal.*"),
	)
}

// sharedProperties returns the properties that this connector has in common with the relational connectors, with their
// aliases and descriptions adapted to MongoDB.
func sharedProperties() (def connect.ConfigDef) {
	all := cdc.Properties()
	for _, name := range []string{
		"topic.prefix", "topic.delimiter", "topic.heartbeat.prefix", "topic.heartbeat.name", "heartbeat.interval.ms",
		"tombstones.on.delete", "skipped.operations", "extended.headers.enabled", "schema.name.adjustment.mode",
		"snapshot.include.collection.list", cdc.DivergenceProperty, "ottla.repair.mode", "ottla.repair.max.rows",
		cdc.ExcludeProperty, cdc.SkipProperty,
	} {
		p, _ := all.Lookup(name)
		switch name {
		case "topic.prefix":
			p.Aliases = []string{"mongodb.name"}
		case "skipped.operations":
			p.Doc = "The operations that produce no records: inserts (c), updates (u) and deletes (d)."
		case "snapshot.include.collection.list":
			p.Doc = "Comma-separated regular expressions for the captured collections that the snapshot reads."
		}
		def = append(def, p)
	}
	return def
}

func connectionProperties() connect.ConfigDef {
	const password = connect.PropertyPassword
	return connect.ConfigDef{
		{
			Name: uriProperty,
			// A connection string can contain credentials.
			Type:  password,
			Check: client.CheckURI,
			Doc:   "The [connection string](#connection-strings). Its options take precedence over the properties below.",
		},
		{Name: "mongodb.hosts", Doc: "`SET/HOST:PORT,HOST:PORT`, which older configurations have in its place."},
		{Name: "mongodb.user", Doc: "The user, unless the connection string has one."},
		{Name: "mongodb.password", Type: password, Doc: "The user's password."},
		{Name: "mongodb.authsource", Default: "admin", Doc: "The database that defines the user."},
		client.Flag("mongodb.ssl.enabled", false, client.TLSDoc),
		client.Flag("mongodb.ssl.invalid.hostname.allowed", false,
			"Whether a certificate may be for another host. Its chain is still verified."),
		{
			Name: "mongodb.ssl.truststore",
			Path: true,
			Doc:  "A [file](../connect.md#tls-to-databases) with the trusted CAs.",
		},
		{Name: "mongodb.ssl.truststore.password", Type: password, Doc: "The password of that file."},
		{Name: "mongodb.ssl.keystore", Path: true, Doc: "A file with the connector's own key."},
		{Name: "mongodb.ssl.keystore.password", Type: password, Doc: "The password of that file."},
		client.Count("mongodb.connect.timeout.ms", "10000", "How long to wait for a connection."),
		client.Count("mongodb.server.selection.timeout.ms",
			"30000", "How long to wait for a server before the task fails."),
		client.Count("mongodb.heartbeat.frequency.ms", "10000", "How often to check each server; at least 500."),
	}
}

func filterProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "database.include.list", Aliases: []string{"database.whitelist"}, Doc: "The databases to capture."},
		{Name: "database.exclude.list", Aliases: []string{"database.blacklist"}, Doc: "The databases to leave out."},
		{
			Name:    "collection.include.list",
			Aliases: []string{"collection.whitelist"},
			Doc:     "The collections to capture, as `DATABASE.COLLECTION`.",
		},
		{
			Name:    "collection.exclude.list",
			Aliases: []string{"collection.blacklist"},
			Doc:     "The collections to leave out.",
		},
		{
			Name:    "filters.match.mode",
			Default: "regex",
			Values:  []string{"regex", "literal"},
			Doc:     "Whether those four comma-separated lists have regular expressions, which ignore case, or names.",
		},
		{
			Name:    "field.exclude.list",
			Aliases: []string{"field.blacklist"},
			Type:    connect.PropertyList,
			Doc: "The fields that values leave out, as `DATABASE.COLLECTION.FIELD.NESTED`. " +
				"The first two parts may contain `*`.",
		},
		{
			Name: "field.renames",
			Type: connect.PropertyList,
			Doc:  "The fields to rename in values, as `DATABASE.COLLECTION.FIELD.NESTED:NEW`.",
		},
		{
			Name:    "json.serialization.mode",
			Default: "legacy",
			Values:  []string{"legacy", "strict", "extended", "relaxed"},
			Doc:     "The dialect of Extended JSON. `legacy` is strict for documents and relaxed for `updatedFields`.",
		},
	}
}

func streamProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    "snapshot.mode",
			Default: "initial",
			Values:  []string{"initial", "initial_only", "always", "when_needed", "no_data", "never"},
			Doc: "When to read the existing documents: without an offset; the same, and then stop; at every start; " +
				"also when the oplog has lost the offset; or never.",
		},
		{Name: filterOverrides, Type: connect.PropertyList, Doc: "The collections of which the snapshot reads a part."},
		{Name: filterOverrides + ".*", Doc: "The query for the collection whose name ends the property's name."},
		{
			Name:    "capture.mode",
			Default: "change_streams_update_full",
			Values: []string{
				"change_streams", "change_streams_update_full",
				"change_streams_with_pre_image", "change_streams_update_full_with_pre_image",
			},
			Doc: "Whether an update has `after`, and whether updates and deletes have `before`, " +
				"which needs `changeStreamPreAndPostImages` on the collection.",
		},
		{
			Name:    "capture.mode.full.update.type",
			Default: "lookup",
			Values:  []string{"lookup", "post_image"},
			Doc:     "Whether `after` is the document when the event is read, or its stored post-image.",
		},
		{
			Name:    "capture.scope",
			Default: "deployment",
			Values:  []string{"deployment", "database", "collection"},
			Doc:     "What the change stream watches. A narrower scope needs fewer privileges.",
		},
		{Name: "capture.target", Doc: "The `DATABASE` or `DATABASE.COLLECTION` of that scope."},
		{
			Name:    "capture.start.op.time",
			Type:    connect.PropertyLong,
			Default: "-1",
			Doc:     "Where the stream starts without an offset or a snapshot: a BSON timestamp as one number.",
		},
		{
			Name:    reader.DropProperty,
			Default: reader.DropWarn,
			Values:  []string{reader.DropFail, reader.DropWarn, reader.DropTruncate},
			Doc:     "What happens when a captured collection is [dropped, renamed or replaced](#drops-and-renames).",
		},
		{
			Name: "cursor.pipeline",
			Doc:  "Stages of an aggregation, as a JSON array, that the server applies to the stream.",
		},
		{
			Name:    "cursor.pipeline.order",
			Default: "internal_first",
			Values:  []string{"internal_first", "user_first", "user_only"},
			Doc:     "Whether those stages follow, precede or replace the connector's own.",
		},
		client.Count("cursor.max.await.time.ms", "0", "How long the server waits for an event; 0 means a second."),
		{
			Name:    "cursor.oversize.handling.mode",
			Default: "fail",
			Values:  []string{"fail", "skip", "split"},
			Doc: "`skip` drops the events of documents above the threshold. Large events are split in every mode. " +
				"If `fail` is set, an event that is still too large fails the task.",
		},
		client.Count("cursor.oversize.skip.threshold", "0", "That threshold, in bytes."),
	}
}

func signalProperties() connect.ConfigDef {
	def := incremental.Properties("DATABASE")
	for i, p := range def {
		if p.Name == signalProperty {
			def[i].Doc = "The collection, as `DATABASE.COLLECTION`, whose new documents are " +
				"[signals](../capture-reference.md#signals). Snapshots leave it out."
		}
	}
	return def
}

// unsupportedProperties returns the properties that are accepted only with their default values.
func unsupportedProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: "provide.transaction.metadata", Default: "false", Unsupported: "use source.lsid and source.txnNumber"},
		{Name: "notification.enabled.channels", Unsupported: "the task's status shows the progress of a snapshot"},
		{Name: "post.processors", Unsupported: client.NoClasses},
		{Name: "converters", Unsupported: client.NoClasses},
		{
			Name:        "topic.naming.strategy",
			Default:     "io.debezium.schema.DefaultTopicNamingStrategy",
			Unsupported: client.NoClasses + "; use a transform",
		},
		{
			Name:        "mongodb.authentication.class",
			Default:     "io.debezium.connector.mongodb.connection.DefaultMongoDbAuthProvider",
			Unsupported: client.NoClasses,
		},
		{
			Name:        "sourceinfo.struct.maker",
			Default:     "io.debezium.connector.mongodb.MongoDbSourceInfoStructMaker",
			Unsupported: client.NoClasses,
		},
	}
}
