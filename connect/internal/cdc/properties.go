// Package cdc holds the parts of change data capture that do not depend on the database: Debezium's common properties,
// topic and schema names, filters, column masks, semantic types, the envelope, transaction metadata and heartbeats. It
// also decides whether a task continues when a topic would differ from its table, stores [Warnings] about such topics
// in the offset, and runs their [Repairs].
//
// A source describes each version of a table once, with [Settings.NewTable], and passes its
// decoded rows to an [Emitter]. Reading the database, the source block and offsets are its own.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/cdc ./connect/internal/incremental
//	./test ./connect/postgres
package cdc

import (
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/configdef"
)

// Properties returns the properties that all of Debezium's relational connectors have. An existing configuration should
// work unchanged, so properties that only tune Debezium's internals are accepted and ignored. Properties whose effect
// the user would miss, such as custom converters, are rejected with an explanation.
func Properties() connect.ConfigDef {
	return slices.Concat(
		configdef.Group("Topics and records",
			slices.Concat(recordProperties(), policyProperties(), repairProperties())),
		configdef.Group("Tables and columns",
			slices.Concat(filterProperties(), hiddenProperties(), selectionProperties(), aliasProperties())),
		configdef.Group("Types", typeProperties()),
		configdef.Group("Not supported", unsupportedProperties()),
		IgnoredIntegers(
			"max.queue.size", "max.queue.size.in.bytes", "max.batch.size",
			"poll.interval.ms", "poll.dispatch.interval.ms",
			"retriable.restart.connector.wait.ms", "errors.max.retries",
			"snapshot.fetch.size", "query.fetch.size",
			"signal.poll.interval.ms", "topic.cache.size",
			"connection.validation.timeout.ms", "executor.shutdown.timeout.ms"),
		Ignored(
			"queue.provider.type",
			"snapshot.max.threads.multiplier", "legacy.snapshot.max.threads",
			"snapshot.tables.order.by.row.count", "incremental.snapshot.allow.schema.changes",
			"signal.emit.*", "signal.kafka.*", "signal.consumer.*",
			"notification.sink.topic.name", "notification.http.*",
			"custom.metric.tags", "custom.sanitize.pattern", "statistics.metrics.enabled",
			"openlineage.integration.*",
			"include.schema.changes", "table.ignore.builtin",
			"snapshot.mode.custom.name", "snapshot.locking.mode.custom.name",
			"snapshot.query.mode.custom.name",
			"snapshot.mode.configuration.based.*", "memory.management.*", "internal.*"),
	)
}

// IgnoredIntegers is Ignored for properties whose values must be integers.
func IgnoredIntegers(names ...string) connect.ConfigDef {
	def := Ignored(names...)
	for i := range def {
		def[i].Type = connect.PropertyLong
	}
	return def
}

// Ignored defines properties that have no effect on the records.
func Ignored(names ...string) (def connect.ConfigDef) {
	for _, name := range names {
		def = append(def, connect.Property{
			Name:    name,
			Ignored: true,
			Group:   "Ignored",
			Doc:     "Accepted for compatibility. It has no effect.",
		})
	}
	return def
}

func recordProperties() connect.ConfigDef {
	adjustments := []string{"none", "avro", "avro_unicode"}
	return connect.ConfigDef{
		{
			Name: "topic.prefix", Aliases: []string{"database.server.name"}, Required: true, Check: checkTopic,
			Doc: "The start of all topic names, and the name under which the offset is stored. " +
				"Changing it starts the connector from the beginning.",
		},
		{
			Name:    "topic.delimiter",
			Default: ".",
			Check:   checkTopic,
			Doc:     "The separator between the parts of a topic name.",
		},
		{
			Name:    "topic.transaction",
			Default: "transaction",
			Check:   checkTopic,
			Doc:     "The last part of the name of the transaction metadata topic.",
		},
		{
			Name:    "topic.heartbeat.prefix",
			Aliases: []string{"heartbeat.topics.prefix"},
			Default: "__debezium-heartbeat",
			Check:   checkTopic,
			Doc:     "The first part of the name of the heartbeat topic.",
		},
		{
			Name:  "topic.heartbeat.name",
			Check: checkTopic,
			Doc:   "The whole name of the heartbeat topic, if it is not derived from the prefixes.",
		},
		{
			Name:    "heartbeat.interval.ms",
			Type:    connect.PropertyInt,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "How often to write a heartbeat record; 0 means never. Offsets advance without heartbeats.",
		},
		{Name: "heartbeat.action.query", Doc: "A statement to run in the database with each heartbeat."},
		{
			Name:    "tombstones.on.delete",
			Type:    connect.PropertyBoolean,
			Default: "true",
			Doc:     "Whether a tombstone follows each delete event.",
		},
		{
			Name:    "skipped.operations",
			Type:    connect.PropertyList,
			Default: "none",
			Values:  []string{"c", "u", "d", "t", "none"},
			Doc: "The operations that produce no records: inserts (c), updates (u), deletes (d) and truncations (t). " +
				"Debezium's default is `t`.",
		},
		{
			Name:    "skip.messages.without.change",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Whether to drop updates that change no included column. It needs the whole old row.",
		},
		{
			Name:    "provide.transaction.metadata",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Whether to write BEGIN and END records and fill the `transaction` field of events.",
		},
		{
			Name:    "extended.headers.enabled",
			Type:    connect.PropertyBoolean,
			Default: "true",
			Doc:     "Whether change events have the `__debezium.context` headers.",
		},
		{
			Name:    "schema.name.adjustment.mode",
			Default: "none",
			Values:  adjustments,
			Doc:     "How to replace characters that Avro does not allow in schema names: with `_`, or with `_uXXXX`.",
		},
		{
			Name:    "field.name.adjustment.mode",
			Default: "none",
			Values:  adjustments,
			Doc:     "How to replace characters that Avro does not allow in field names.",
		},
		{
			Name:    "event.processing.failure.handling.mode",
			Default: "fail",
			Values:  []string{"fail", "warn", "skip", "ignore"},
			Doc: "Whether a row with a value that cannot be converted fails the task, subject to `errors.tolerance`, " +
				"or is logged and skipped. If neither property is set, such a row suspends its table instead.",
			UnsetDiffers: true,
		},
		{
			Name:    LargeValuesProperty,
			Default: "keep",
			Values:  []string{"keep", "placeholder"},
			Doc: "How to handle an update whose unchanged large values the database does not log. With `keep`, the " +
				"task reads them from PostgreSQL's table, and otherwise stops the topic's compaction. " +
				"With `placeholder`, it only writes `unavailable.value.placeholder`, as Debezium does.",
		},
	}
}

// LargeValuesProperty decides whether a placeholder may replace a value in a compacted topic.
const LargeValuesProperty = "ottla.large.values"

func filterProperties() connect.ConfigDef {
	list := func(name, doc string, aliases ...string) connect.Property {
		return connect.Property{
			Name:    name,
			Aliases: aliases,
			Check:   CheckPatterns,
			Doc:     "Comma-separated regular expressions for " + doc,
		}
	}
	return connect.ConfigDef{
		list("table.include.list",
			"the qualified names of the tables to capture. The snapshot reads them in this order.", "table.whitelist"),
		list("table.exclude.list", "the qualified names of the tables to leave out.", "table.blacklist"),
		list("column.include.list", "the qualified names of the columns that values contain.", "column.whitelist"),
		list("column.exclude.list", "the qualified names of the columns that values leave out.",
			"column.blacklist"),
		list("snapshot.include.collection.list",
			"the captured tables that the snapshot reads. By default it reads all."),
		list("column.mask.with.*.chars", "the character columns whose values become that many asterisks."),
		list("column.truncate.to.*.chars", "the columns whose values are cut to that many characters or bytes."),
		list("column.mask.hash.*",
			"the character columns whose values become a hash. The name is `column.mask.hash.[v2.]ALGORITHM.with.salt.SALT`."),
		list("column.propagate.source.type",
			"the columns whose schemas have parameters with the type, length and scale in the database."),
		list("datatype.propagate.source.type",
			"the types, after the qualified table name, whose columns have those parameters."),
		{
			Name: "message.key.columns",
			Doc:  "The key columns of tables, in place of their primary keys, such as `public.a:id,region;public.b:code`.",
		},
		{
			Name: "snapshot.select.statement.overrides",
			Type: connect.PropertyList,
			Doc:  "The qualified names of the tables that the snapshot reads with a statement of their own.",
		},
		{
			Name: "snapshot.select.statement.overrides.*",
			Doc:  "The SELECT statement for the table whose name ends the property's name.",
		},
		{
			Name:    "snapshot.max.threads",
			Type:    connect.PropertyLong,
			Default: "1",
			Doc: "The most tables that a snapshot reads at the same time, each on a connection of its own. " +
				"It reads fewer if the server refuses a connection.",
		},
		{
			Name:    "snapshot.delay.ms",
			Type:    connect.PropertyLong,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "How long to wait before a snapshot.",
		},
		{
			Name:    "streaming.delay.ms",
			Type:    connect.PropertyLong,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "How long to wait between a snapshot and streaming.",
		},
	}
}

func typeProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    "decimal.handling.mode",
			Default: "precise",
			Values:  []string{"precise", "double", "string"},
			Doc:     "Whether decimal numbers are Connect decimals, doubles or strings.",
		},
		{
			Name:    "binary.handling.mode",
			Default: "bytes",
			Values:  []string{"bytes", "base64", "base64-url-safe", "hex"},
			Doc:     "Whether binary values are bytes or encoded strings.",
		},
		{
			Name:    "time.precision.mode",
			Default: "adaptive",
			Values: []string{
				"adaptive", "adaptive_time_microseconds", "connect", "isostring", "microseconds", "nanoseconds",
			},
			Doc: "The types of dates, times and timestamps without a time zone.",
		},
	}
}

func unsupportedProperties() connect.ConfigDef {
	const noClasses = "Java classes cannot be loaded"
	def := connect.ConfigDef{
		{Name: "converters", Unsupported: noClasses + "; use a transform"},
		{Name: "post.processors", Unsupported: "post processors do not run; remove the property"},
		{
			Name:        "transaction.metadata.factory",
			Default:     "io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory",
			Unsupported: noClasses,
		},
		{
			Name:        "notification.enabled.channels",
			Unsupported: "no notifications are sent; the task's status shows the progress of a snapshot",
		},
		{Name: "include.schema.comments", Default: "false", Unsupported: "comments are not copied into schemas"},
		{
			Name:        "snapshot.query.mode",
			Default:     "select_all",
			Unsupported: noClasses + "; use snapshot.select.statement.overrides",
		},
		{
			Name:        "signal.data.collection",
			Unsupported: "signals are not read, so they start no incremental snapshots; remove the property",
		},
		{
			Name:        "signal.enabled.channels",
			Default:     "source",
			Unsupported: "signals are not read, so they start no incremental snapshots; remove the property",
		},
	}
	for i := range def {
		def[i].Doc = "Not supported: " + def[i].Unsupported + "."
	}
	return def
}

func checkTopic(name string) error {
	if strings.ContainsFunc(name, func(r rune) bool { return !isTopicRune(r) }) {
		return errors.New("must contain only letters, digits, hyphens, dots and underscores")
	}
	return nil
}

// CheckHost is the Check of a property that names the host of a database.
func CheckHost(host string) error {
	if strings.ContainsAny(host, `/\@, `) {
		return errors.New("must be one host name or IP address")
	}
	return nil
}
