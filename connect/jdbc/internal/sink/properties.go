package sink

import (
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

func commonProperties(batchSize string) connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name: "insert.mode", Default: "insert", Values: []string{"insert", "upsert", "update"}, Group: writes,
			Doc: "`insert` adds a row for each record. `upsert` updates the row with the record's key, or adds it. " +
				"`update` changes existing rows only.",
		},
		{
			Name:    "delete.enabled",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc: "Whether a tombstone or a delete event deletes the row with its key. " +
				"If it is not set, one is a bad record in a table with the source's keys.",
		},
		{
			Name:    "truncate.enabled",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc:     "Whether a truncate event empties the table or is skipped. If it is not set, one is a bad record.",
		},
		{
			Name:    "batch.size",
			Type:    connect.PropertyInt,
			Default: batchSize,
			Check:   connect.AtLeast(0),
			Group:   writes,
			Doc:     "The maximum number of rows in one statement.",
		},
		{
			Name: "unavailable.value.placeholder", Default: "__debezium_unavailable_value", Group: writes,
			Doc: "The value with which change capture marks a column that it did not receive. " +
				"An upsert or update leaves such a column unchanged. Empty turns this off. Specific to Ottla.",
		},
		{
			Name:    mergeKeysProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc: "Whether different keys share a row if the table considers them equal, such as `a` and `A`, " +
				"or if MySQL finds the row through another unique index. Otherwise the second key is an error.",
		},
		{
			Name:    replicaProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc: "Whether the tables are copies of other tables. The sink then turns off their foreign keys and " +
				"triggers for its own writes, and creates a missing PostgreSQL schema with its first table.",
		},
		{
			Name:  unitPrefix + "*",
			Group: writes,
			Doc: "For the column `TABLE.COLUMN` or `SCHEMA.TABLE.COLUMN` of the target, what a number counts if it " +
				"is converted to or from a time type: `days`, `seconds`, `milliseconds`, `microseconds` or " +
				"`nanoseconds`. Dates and timestamps count from 1970.",
		},
		badrecord.StandIns(writes),
		badrecord.InexactValues(writes, "Whether a value that its column would round, cut or misread is a bad record, "+
			"or is written, as by the Java connectors."),
		{
			Name: warnInexactProperty, Type: connect.PropertyBoolean, Default: "false", Group: writes,
			Doc: "Whether such a value is written with a warning if the sink has created its column, if it is a " +
				"text in a numeric column outside a replica, or if the JDBC sink's column would misread it.",
		},
		{
			Name: exactTypesProperty, Type: connect.PropertyBoolean, Default: "true", Group: writes,
			Doc: "Whether new columns keep all digits of decimals and times, and the JDBC sink knows Debezium's " +
				"dates, times and decimals. With `false`, the types are those of the Java connectors.",
		},
	}
}

// ConfluentProperties defines the properties of Confluent's sink.
func ConfluentProperties() connect.ConfigDef {
	return slices.Concat(database.ConfluentProperties(), commonProperties("3000"), connect.ConfigDef{
		{
			Name:    "replace.null.with.default",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc:     "Whether a null field is written as the default of its schema.",
		},
		{
			Name:    "table.name.format",
			Default: "${topic}",
			Group:   mapping,
			Doc: "The name of the table. `${topic}` stands for the topic, and a dot separates the schema from the table. " +
				"Each may be in the database's quotes.",
		},
		{
			Name:    "pk.mode",
			Default: keyNone,
			Values:  []string{keyNone, keyKafka, keyKey, keyValue},
			Group:   mapping,
			Doc:     "The source of the primary key: nothing, the record's position, its key or its value.",
		},
		{
			Name: "pk.fields", Type: connect.PropertyList, Group: mapping,
			Doc: "The fields of the primary key; by default all. For a primitive key, the name of its column. " +
				"For `kafka`, three names that replace `__connect_topic,__connect_partition,__connect_offset`.",
		},
		{
			Name:  "fields.whitelist",
			Type:  connect.PropertyList,
			Group: mapping,
			Doc:   "The fields of the value to write; by default all. It does not affect the primary key.",
		},
		{
			Name:    "string.output.value.column.name",
			Default: "record_value",
			Group:   mapping,
			Doc:     "The column for a value that is a string instead of a struct.",
		},
		{
			Name:    "auto.create",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   mapping,
			Doc:     "Whether to create a missing table.",
		},
		{
			Name:    "auto.evolve",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   mapping,
			Doc:     "Whether to add missing columns, and to widen those that the connector has created.",
		},
		{
			Name:    "date.timezone",
			Default: "UTC",
			Values:  []string{"DB_TIMEZONE", "UTC"},
			Group:   mapping,
			Doc: "The time zone in which a Date, which is midnight UTC, is converted to a day. " +
				"`DB_TIMEZONE` yields the day before if `db.timezone` is west of Greenwich.",
		},
		{
			Name:  "timestamp.fields.list",
			Type:  connect.PropertyList,
			Group: mapping,
			Doc:   "Long or string fields that hold the time since 1970, to be written as timestamps.",
		},
		{
			Name:    "timestamp.precision.mode",
			Default: "microseconds",
			Values:  []string{"microseconds", "nanoseconds"},
			Group:   mapping,
			Doc:     "The unit of the fields in `timestamp.fields.list`.",
		},
		{
			Name:    "table.types",
			Ignored: true,
			Group:   mapping,
			Doc:     "The connector writes to any table or view that accepts the statement.",
		},
		{Name: "mssql.use.merge.holdlock", Ignored: true, Group: writes, Doc: "It applies to SQL Server only."},
		{
			Name:    "max.retries",
			Type:    connect.PropertyInt,
			Default: "10",
			Check:   connect.AtLeast(0),
			Group:   retries,
			Doc:     "How often to retry after a transient error before the task fails.",
		},
		{
			Name:    "retry.backoff.ms",
			Type:    connect.PropertyInt,
			Default: "3000",
			Check:   connect.AtLeast(0),
			Group:   retries,
			Doc:     "The time between retries.",
		},
		{
			Name:    "trim.sensitive.log",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   retries,
			Doc:     "Whether the error of a bad record omits the database's message, also in a dead letter.",
		},
	})
}

// DebeziumProperties defines the properties of Debezium's sink.
func DebeziumProperties() connect.ConfigDef {
	def := slices.Concat(connect.ConfigDef{
		database.URLProperty(),
		{Name: "connection.username", Group: connection, Doc: "The database user."},
		{Name: "connection.password", Type: connect.PropertyPassword, Group: connection, Doc: "The user's password."},
		database.TLSProperty("hibernate.connection."),
		{
			Name:  "hibernate.connection.*",
			Type:  connect.PropertyPassword,
			Group: connection,
			Doc:   "A driver parameter, as in the URL.",
		},
		database.ZoneProperty("use.time.zone", connection,
			"The time zone in which an instant is written to a column that has none.", "database.time_zone"),
	}, commonProperties("500"), connect.ConfigDef{
		{
			Name:    "use.reduction.buffer",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   writes,
			Doc:     "Whether to skip a change that a later one in the same transaction replaces.",
		},
		{
			Name: "collection.name.format", Aliases: []string{"table.name.format"}, Default: "${topic}", Group: mapping,
			Doc: "The name of the table. `${topic}` stands for the topic with underscores instead of dots, " +
				"and `${source.table}` for a field of the event's source block.",
		},
		{
			Name:    "primary.key.mode",
			Default: keyNone,
			Values:  []string{keyNone, keyKafka, keyKey, keyValue, keyHeader},
			Group:   mapping,
			Doc:     "The source of the primary key: nothing, the record's position, its key, its value or its headers.",
		},
		{
			Name:  "primary.key.fields",
			Type:  connect.PropertyList,
			Group: mapping,
			Doc:   "The fields of the primary key; by default all. For a primitive key, the name of its column.",
		},
		{
			Name:  "field.include.list",
			Type:  connect.PropertyList,
			Group: mapping,
			Doc:   "The fields to write, each as `FIELD` or `TOPIC:FIELD`; by default all.",
		},
		{
			Name:  "field.exclude.list",
			Type:  connect.PropertyList,
			Group: mapping,
			Doc:   "The fields to omit, each as `FIELD` or `TOPIC:FIELD`.",
		},
		{
			Name:    "schema.evolution",
			Default: "none",
			Values:  []string{"none", "validate-only", "basic"},
			Group:   mapping,
			Doc: "`basic` creates missing tables, adds missing columns, and widens the columns that it has created. " +
				"`validate-only` checks at the start that the tables for `topics` exist.",
		},
		{
			Name:    "quote.identifiers",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   mapping,
			Doc:     "Names are always quoted. With `false`, they are first converted to lower case for PostgreSQL.",
		},
		{
			Name:    "dialect.postgres.postgis.schema",
			Default: "public",
			Group:   mapping,
			Doc:     "The schema in which PostGIS is installed.",
		},
		{
			Name:    "flush.max.retries",
			Type:    connect.PropertyInt,
			Default: "5",
			Check:   connect.AtLeast(0),
			Group:   retries,
			Doc:     "How often to retry after a transient error before the task fails.",
		},
		{
			Name:    "flush.retry.delay.ms",
			Type:    connect.PropertyLong,
			Default: "1000",
			Check:   connect.AtLeast(0),
			Group:   retries,
			Doc:     "The time between retries.",
		},
		{
			Name:    "connection.restart.on.errors",
			Ignored: true,
			Group:   retries,
			Doc:     "Connection errors are always retried.",
		},
		{
			Name:    "collection.naming.strategy",
			Aliases: []string{"table.naming.strategy"},
			Group:   mapping,
			Check:   defaultStrategy,
			Doc:     "Only Debezium's default class is supported.",
		},
		{
			Name:  "column.naming.strategy",
			Group: mapping,
			Check: defaultStrategy,
			Doc:   "Only Debezium's default class is supported.",
		},
		{
			Name:        "cloud.events.schema.name.pattern",
			Default:     `.*CloudEvents\.Envelope$`,
			Group:       mapping,
			Unsupported: "CloudEvents are not supported",
			Doc:         "The schema name of CloudEvents.",
		},
	})
	def = append(def, connect.Property{
		Name:  hibernateZoneProperty,
		Group: connection,
		Doc:   "Hibernate's time zone. If it is set, it must equal `use.time.zone`.",
	})
	// These properties would change where or how the sink connects, so ignoring them silently is not safe.
	for _, override := range []struct{ name, replacement string }{
		{"hibernate.connection.url", "connection.url"},
		{"hibernate.connection.username", "connection.username"},
		{"hibernate.connection.password", "connection.password"},
		{"hibernate.agroal.initialSQL", "options or sessionVariables in connection.url"},
	} {
		def = append(def, connect.Property{
			Name:        override.name,
			Type:        connect.PropertyPassword,
			Group:       connection,
			Unsupported: "use " + override.replacement,
			Doc:         "A setting of Hibernate that changes the connection.",
		})
	}

	// These properties do not affect the rows, and are accepted so that existing configs remain valid.
	for _, p := range []connect.Property{
		{Name: "connection.provider"},
		{Name: "connection.pool.min_size", Type: connect.PropertyInt},
		{Name: "connection.pool.max_size", Type: connect.PropertyInt},
		{Name: "connection.pool.acquire_increment", Type: connect.PropertyInt},
		{Name: "connection.pool.timeout", Type: connect.PropertyLong},
		{Name: "hibernate.*"},
		{Name: "dialect.postgres.unnest.insert.enabled"},
		{Name: "dialect.sqlserver.identity.insert"},
		{Name: "dialect.starrocks.catalog.name"},
		{Name: "keyed.message.batch.mode"},
		{Name: "internal.enable.sces"},
	} {
		p.Ignored = true
		p.Group = "Without effect"
		p.Doc = "It tunes the Java implementation, or applies to another database."
		def = append(def, p)
	}
	return def
}

// defaultStrategy rejects custom naming strategies, which are Java classes that the sink cannot run.
func defaultStrategy(class string) error {
	if !strings.HasPrefix(class, "io.debezium.") || !strings.Contains(class, ".naming.Default") {
		return errors.New(
			"custom naming strategies are not supported; use collection.name.format, or the transforms RegexRouter and ReplaceField")
	}
	return nil
}
