package sink

import (
	"slices"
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
