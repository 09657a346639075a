package sink

import (
	"errors"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// One implementation serves as both Confluent's and Debezium's JDBC sink, so that configs for either keep working. The
// two spell their properties differently: Confluent's pk.mode is Debezium's primary.key.mode. This file defines both
// sets of properties, and parses each into the same settings.

// timeout is how long a connection may be silent unless the URL sets socketTimeout.
const timeout = 2 * time.Minute

const (
	mergeKeysProperty     = "ottla.merge.equal.keys"
	warnInexactProperty   = "ottla.warn.inexact.values"
	exactTypesProperty    = "ottla.exact.types"
	hibernateZoneProperty = "hibernate.jdbc.time_zone"
)

// The primary key modes.
const (
	keyNone   = "none"
	keyKafka  = "kafka"
	keyKey    = "record_key"
	keyValue  = "record_value"
	keyHeader = "record_header"
)

// settings is the configuration of either connector.
type settings struct {
	debezium bool
	names    propertyNames
	target   *database.Target

	op                       database.Op // the statement for a row, from insert.mode
	keyMode                  string
	keyFields                []string
	includes                 func(topic, field string) bool
	tableFormat              string
	foldCase                 bool // names are converted to lower case, as PostgreSQL does with unquoted names
	deletes, truncates       bool
	create, evolve           bool
	checkTables              bool
	reduce, nullIsDefault    bool
	batchSize, retries       int
	backoff                  time.Duration
	zone, dateZone           *time.Location
	julian                   bool
	timestampFields          []string
	timestampUnit            time.Duration
	units                    map[string]time.Duration // by the rest of the properties' names after unitPrefix
	placeholder, postgisHome string
	mergesKeys               bool            // keys that a table considers equal are one key
	replica                  bool            // the tables are copies, whose triggers and foreign keys must not fire
	acceptsStandIns          bool            // a column that cannot hold an exact value may get its stand-in
	acceptsInexact           bool            // a column may round or cut a value
	warnsInexact             bool            // some changed values cause a warning instead of an error
	exactTypes               bool            // new columns hold all digits, and Confluent's sink knows Debezium's times
	hidesValues              bool            // errors do not quote records
	stringRow                *connect.Schema // the row for a value that is a string; nil if that is an error
}

// propertyNames has the spelling of the properties that differ between the two connectors, so that an error message
// names a property that the user's connector has.
type propertyNames struct{ keyMode, keyFields, tableFormat, create, evolve string }

// The groups of the properties in the documentation.
const (
	connection = "Connection"
	writes     = "Writes"
	mapping    = "Tables and columns"
	retries    = "Retries"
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

func commonSettings(cfg connect.Config) *settings {
	return &settings{
		op: map[string]database.Op{
			"insert": database.Insert, "upsert": database.Upsert, "update": database.Update,
		}[cfg.String("insert.mode")],
		deletes:   cfg.Bool("delete.enabled"),
		truncates: cfg.Bool("truncate.enabled"),
		// The property allows 0, but a statement needs at least one row.
		batchSize:   max(1, int(cfg.Int("batch.size"))),
		placeholder: cfg.String("unavailable.value.placeholder"),
		mergesKeys:  cfg.Bool(mergeKeysProperty),
		replica:     cfg.Bool(replicaProperty),
		dateZone:    time.UTC,
		postgisHome: "public",

		acceptsInexact:  badrecord.AcceptsInexact(cfg),
		acceptsStandIns: badrecord.AcceptsStandIns(cfg) || badrecord.AcceptsInexact(cfg),
		warnsInexact:    cfg.Bool(warnInexactProperty) && !cfg.IsSet(badrecord.InexactProperty),
		exactTypes:      cfg.Bool(exactTypesProperty),
	}
}

func confluentSettings(cfg connect.Config) (*settings, []connect.Problem) {
	s := commonSettings(cfg)
	s.names = propertyNames{"pk.mode", "pk.fields", "table.name.format", "auto.create=true", "auto.evolve=true"}
	s.foldCase = cfg.String("quote.sql.identifiers") == "never"
	s.create = cfg.Bool("auto.create")
	s.evolve = cfg.Bool("auto.evolve")
	s.retries = int(cfg.Int("max.retries"))
	s.backoff = cfg.Millis("retry.backoff.ms")
	s.nullIsDefault = cfg.Bool("replace.null.with.default")
	s.julian = cfg.String("date.calendar.system") == "LEGACY"
	s.zone, _ = database.Zone(cfg.String("db.timezone")) // Parse has checked it
	if cfg.String("date.timezone") == "DB_TIMEZONE" {
		s.dateZone = s.zone
	}
	s.timestampFields = cfg.List("timestamp.fields.list")
	s.timestampUnit = time.Microsecond
	if cfg.String("timestamp.precision.mode") == "nanoseconds" {
		s.timestampUnit = time.Nanosecond
	}
	allowed := cfg.List("fields.whitelist")
	s.includes = func(_, field string) bool { return len(allowed) == 0 || slices.Contains(allowed, field) }
	s.hidesValues = cfg.Bool("trim.sensitive.log")
	if column := cfg.String("string.output.value.column.name"); column != "" {
		text := &connect.Schema{Type: connect.TypeString, Optional: true}
		s.stringRow = &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: column, Schema: text}}}
	}
	var err error
	s.target, err = database.ConfluentTarget(cfg, timeout)
	return s, s.finish(cfg, err)
}

func debeziumSettings(cfg connect.Config) (*settings, []connect.Problem) {
	s := commonSettings(cfg)
	s.debezium = true
	s.names = propertyNames{
		"primary.key.mode", "primary.key.fields", "collection.name.format", "schema.evolution=basic",
		"schema.evolution=basic",
	}
	s.foldCase = !cfg.Bool("quote.identifiers")
	s.reduce = cfg.Bool("use.reduction.buffer")
	s.create = cfg.String("schema.evolution") == "basic"
	s.checkTables = cfg.String("schema.evolution") == "validate-only"
	s.evolve = s.create
	s.postgisHome = cfg.String("dialect.postgres.postgis.schema")
	s.retries = int(cfg.Int("flush.max.retries"))
	s.backoff = cfg.Millis("flush.retry.delay.ms")
	s.zone, _ = database.Zone(cfg.String("use.time.zone")) // Parse has checked it
	include := cfg.List("field.include.list")
	exclude := cfg.List("field.exclude.list")
	s.includes = func(topic, field string) bool {
		in := func(list []string) bool {
			return slices.Contains(list, field) || slices.Contains(list, topic+":"+field)
		}
		return !in(exclude) && (len(include) == 0 || in(include))
	}
	properties := cfg.WithPrefix("hibernate.connection.")
	properties["user"] = cfg.String("connection.username")
	properties["password"] = cfg.String("connection.password")
	var err error
	s.target, err = database.ParseURL(cfg.String("connection.url"), properties, timeout)
	problems := s.finish(cfg, err)
	if zone := cfg.String(hibernateZoneProperty); zone != "" && zone != cfg.String("use.time.zone") {
		problems = append(problems, connect.Problem{
			Property: hibernateZoneProperty,
			Message:  "it differs from use.time.zone; set the time zone there",
		})
	}
	if len(include) > 0 && len(exclude) > 0 {
		problems = append(problems, connect.Problem{
			Property: "field.exclude.list",
			Message:  "it cannot be combined with field.include.list; remove one of them",
		})
	}
	return s, problems
}

// finish reads the properties in s.names, and checks the combinations of settings. urlErr is the error of parsing the
// connection URL, or nil.
func (s *settings) finish(cfg connect.Config, urlErr error) (problems []connect.Problem) {
	s.keyMode = cfg.String(s.names.keyMode)
	s.keyFields = cfg.List(s.names.keyFields)
	s.tableFormat = cfg.String(s.names.tableFormat)
	add := func(property, message string) {
		problems = append(problems, connect.Problem{Property: property, Message: message})
	}
	s.units, problems = parseUnits(cfg)
	if urlErr != nil {
		add("connection.url", urlErr.Error())
	} else {
		problems = append(problems, s.target.Problems()...)
	}
	if urlErr == nil && s.target.ReadOnly() {
		add("connection.url", "the driver parameter readOnly=true forbids a sink's writes; remove it")
	}
	if s.tableFormat == "" {
		add(s.names.tableFormat, "it must not be empty; use ${topic} or the name of a table")
	}
	if s.op != database.Insert && s.keyMode == keyNone {
		add(s.names.keyMode,
			"insert.mode="+cfg.String("insert.mode")+" needs a primary key; set it to record_key or record_value")
	}
	// Confluent's sink deletes only for tombstones, which have no value. Debezium's delete events have the old row, so
	// their key can also come from the value.
	if s.deletes && (s.keyMode == keyNone || s.keyMode == keyKafka || !s.debezium && s.keyMode != keyKey) {
		add(s.names.keyMode, "delete.enabled=true needs the key of the deleted row; set it to record_key")
	}
	// In the key mode kafka, only Confluent's sink lets the user rename the three columns.
	if s.keyMode == keyKafka && (s.debezium || len(s.keyFields) == 0) {
		s.keyFields = []string{"__connect_topic", "__connect_partition", "__connect_offset"}
	} else if s.keyMode == keyKafka && len(s.keyFields) != 3 {
		add(s.names.keyFields, "pk.mode=kafka needs three names, for the topic, the partition and the offset, or none")
	}
	return problems
}

// pick returns the argument for the target's dialect.
func (s *settings) pick(postgres, mysql, sqlite string) string {
	return [...]string{database.Postgres: postgres, database.MySQL: mysql, database.SQLite: sqlite}[s.target.Dialect]
}
