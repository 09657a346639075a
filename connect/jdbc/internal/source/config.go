package source

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/text/java"
)

// timeout is how long a connection may be silent unless the URL sets socketTimeout. It allows for
// sorting a large table.
const timeout = 15 * time.Minute

const (
	omitProperty     = "ottla.omit.unknown.types"
	truncateProperty = "ottla.truncate.times"
)

// earlierDefaults returns the settings with which a source of an earlier release goes on as before.
func earlierDefaults() []connect.EarlierDefault {
	applies := func(test func(*settings) bool) func(connect.Config) bool {
		return func(cfg connect.Config) bool {
			s, _ := parse(cfg)
			return s.target != nil && test(s)
		}
	}
	return []connect.EarlierDefault{
		{
			Version:  1,
			Property: omitProperty,
			Value:    "true",
			Applies:  applies(func(s *settings) bool { return s.target.Dialect == database.Postgres }),
			Risk:     "the records lack columns such as arrays and intervals",
		},
		// In a record without a schema, SQL reads an exact value as text, which a column of milliseconds rejects.
		{
			Version:  1,
			Property: truncateProperty,
			Value:    "true",
			Applies:  applies(func(s *settings) bool { return s.target.Dialect != database.SQLite }),
			Risk:     "a time loses its digits beyond milliseconds",
		},
		{
			Version:  1,
			Property: "validate.non.null",
			Value:    "false",
			// In SQLite, the setting would also end the check of timestamps.
			Applies: applies(func(s *settings) bool {
				return s.query != "" && (s.timestamped && s.target.Dialect != database.SQLite ||
					s.incrementing && !s.timestamped)
			}),
			Risk: "rows with a null ID or timestamp are never read",
		},
	}
}

func properties() connect.ConfigDef {
	return slices.Concat(database.ConfluentProperties(), tableProperties(), modeProperties(), recordProperties())
}

func tableProperties() connect.ConfigDef {
	const group = "Tables"
	return connect.ConfigDef{
		{
			Name:  "table.whitelist",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "The tables to read, each as `TABLE` or `SCHEMA.TABLE`; by default all.",
		},
		{Name: "table.blacklist", Type: connect.PropertyList, Group: group, Doc: "The tables to omit."},
		{
			Name:  "table.include.list",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "Regular expressions for the tables to read. Each must match the whole name, with or without the schema.",
		},
		{
			Name:  "table.exclude.list",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "Regular expressions for the tables to omit.",
		},
		{
			Name: "table.types", Type: connect.PropertyList, Default: "TABLE", Group: group,
			Doc: "The kinds of tables to read: `TABLE`, `PARTITIONED TABLE`, `VIEW`, `MATERIALIZED VIEW` and `FOREIGN TABLE`.",
		},
		{
			Name:  "schema.pattern",
			Group: group,
			Doc:   "A `LIKE` pattern for the PostgreSQL schemas to read; by default all.",
		},
		{
			Name:  "catalog.pattern",
			Group: group,
			Doc:   "A `LIKE` pattern for the MySQL databases to read; by default the one in the URL.",
		},
		{
			Name:    "table.poll.interval.ms",
			Type:    connect.PropertyLong,
			Default: "60000",
			Check:   connect.AtLeast(1),
			Group:   group,
			Doc:     "How often to check for new and dropped tables.",
		},
		{
			Name:    "table.monitoring.startup.polling.limit.ms",
			Type:    connect.PropertyLong,
			Ignored: true,
			Group:   group,
			Doc:     "The tasks start when the tables have been listed.",
		},
		{
			Name:  "query",
			Group: group,
			Doc: "A SELECT statement to read instead of tables. It may have its own WHERE clause, " +
				"and must return the columns that the mode uses.",
		},
		{
			Name:  "query.masked",
			Type:  connect.PropertyPassword,
			Group: group,
			Doc: "The same as `query`, but treated as a secret. The database's message about an invalid query can " +
				"still quote a part of it.",
		},
		{
			Name:  "query.suffix",
			Group: group,
			Doc: "SQL to append to each query, such as `LIMIT 10000`. " +
				"A poll exceeds a limit rather than separate rows that have the same offset.",
		},
	}
}

func modeProperties() connect.ConfigDef {
	const (
		group    = "Mode"
		restarts = "The worker restarts a task whose query fails, with back-off."
	)
	return connect.ConfigDef{
		{
			Name:     "mode",
			Required: true,
			Values:   []string{"bulk", "incrementing", "timestamp", "timestamp+incrementing"},
			Group:    group,
			Doc:      "How to find the rows that are new or changed.",
		},
		{
			Name:  "incrementing.column.name",
			Group: group,
			Doc:   "An integer column that grows with each row; by default the table's auto-increment column.",
		},
		{
			Name:  "timestamp.column.name",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "The timestamp columns that each change updates. The first one that is not null counts.",
		},
		{
			Name:  "incrementing.column.mapping",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "The incrementing column by table, each as `REGEX:COLUMN`.",
		},
		{
			Name:  "timestamp.columns.mapping",
			Type:  connect.PropertyList,
			Group: group,
			Doc:   "The timestamp columns by table, each as `REGEX:[COLUMN]`, with a vertical bar between several columns.",
		},
		{
			Name:    "validate.non.null",
			Type:    connect.PropertyBoolean,
			Default: "true",
			Group:   group,
			Doc: "Whether those columns must be NOT NULL, have no null in a query's result, and in SQLite have " +
				"valid timestamps. If false, other rows are left out.",
		},
		{
			Name:  "timestamp.initial",
			Type:  connect.PropertyLong,
			Group: group,
			Doc: "Where to start without an offset, in milliseconds since 1970; -1 is the current time. " +
				"By default, all rows are read.",
		},
		{
			Name:    "timestamp.delay.interval.ms",
			Type:    connect.PropertyLong,
			Default: "0",
			Check:   connect.AtLeast(0),
			Group:   group,
			Doc:     "How old a timestamp must be before its row is read.",
		},
		{
			Name:    "poll.interval.ms",
			Type:    connect.PropertyInt,
			Default: "5000",
			Check:   connect.AtLeast(0),
			Group:   group,
			Doc:     "The pause after all tables of a task have been read.",
		},
		{
			Name:    "transaction.isolation.mode",
			Default: "DEFAULT",
			Values:  []string{"DEFAULT", "READ_UNCOMMITTED", "READ_COMMITTED", "REPEATABLE_READ", "SERIALIZABLE"},
			Group:   group,
			Doc:     "The isolation level of the queries.",
		},
		{Name: "query.retry.attempts", Type: connect.PropertyInt, Ignored: true, Group: group, Doc: restarts},
		{
			Name:    "batch.max.rows",
			Type:    connect.PropertyInt,
			Ignored: true,
			Group:   group,
			Doc:     "Rows are streamed, and the worker limits its buffer in bytes.",
		},
		{Name: "max.buffer.size", Type: connect.PropertyInt, Ignored: true, Group: group, Doc: "See `batch.max.rows`."},
		{Name: "poll.linger.ms", Type: connect.PropertyLong, Ignored: true, Group: group, Doc: "See `batch.max.rows`."},
	}
}

func recordProperties() connect.ConfigDef {
	const group = "Records"
	return connect.ConfigDef{
		{
			Name:  "topic.prefix",
			Group: group,
			Doc:   "The text before the table's name in the topic. With `query`, the whole name of the topic.",
		},
		{
			Name:    omitProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   group,
			Doc:     "Whether PostgreSQL's arrays and other unknown types are left out, as by Confluent's source.",
		},
		{
			Name:    truncateProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   group,
			Doc:     "Whether a time loses its digits beyond milliseconds, which are otherwise in the header `__ottla.exact`.",
		},
		{
			Name:   "numeric.mapping",
			Values: []string{"none", "precision_only", "best_fit", "best_fit_eager_double"},
			Group:  group,
			Doc:    "When a NUMERIC column becomes an integer or a FLOAT64 instead of a Decimal. The default is `none`.",
		},
		{
			Name:    "numeric.precision.mapping",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Group:   group,
			Doc:     "The former way to set `numeric.mapping=precision_only`.",
		},
		{
			Name: "timestamp.granularity", Default: "connect_logical", Group: group,
			Values: []string{
				"connect_logical", "micros_long", "micros_string", "micros_iso_datetime_string", "nanos_long",
				"nanos_string", "nanos_iso_datetime_string",
			},
			Doc: "The form of timestamps: Connect's Timestamp in milliseconds, " +
				"a count since 1970 as a long or a string, or the local time in ISO 8601.",
		},
	}
}

// settings is a checked configuration.
type settings struct {
	connect.Config
	target                    *database.Target
	query                     string
	incrementing, timestamped bool
	zone                      *time.Location
	include, exclude          []*regexp.Regexp
	incrementingBy, timeBy    []columnMapping
}

// columnMapping names the columns for the tables that match a pattern.
type columnMapping struct {
	tables  *regexp.Regexp
	columns []string
}

func parse(cfg connect.Config) (*settings, []connect.Problem) {
	var problems []connect.Problem
	check := func(property string, err error) {
		if err != nil {
			problems = append(problems, connect.Problem{Property: property, Message: err.Error()})
		}
	}
	mode := cfg.String("mode")
	s := &settings{
		Config:       cfg,
		incrementing: strings.HasSuffix(mode, "incrementing"),
		timestamped:  strings.HasPrefix(mode, "timestamp"),
	}
	s.query = strings.TrimRight(cfg.String("query")+cfg.String("query.masked"), "; \t\r\n")
	s.zone, _ = database.Zone(cfg.String("db.timezone")) // Parse has checked it
	var err error
	s.include, err = patterns(cfg.List("table.include.list"))
	check("table.include.list", err)
	s.exclude, err = patterns(cfg.List("table.exclude.list"))
	check("table.exclude.list", err)
	s.incrementingBy, err = mappings(cfg.List("incrementing.column.mapping"))
	check("incrementing.column.mapping", err)
	s.timeBy, err = mappings(cfg.List("timestamp.columns.mapping"))
	check("timestamp.columns.mapping", err)
	for _, pair := range [][2]string{
		{"query", "query.masked"},
		{"query", "table.whitelist"},
		{"query", "table.include.list"},
		{"table.whitelist", "table.blacklist"},
		{"table.whitelist", "table.include.list"},
	} {
		if cfg.String(pair[0]) != "" && cfg.String(pair[1]) != "" {
			check(pair[1], fmt.Errorf("it cannot be combined with %s; remove one of them", pair[0]))
		}
	}
	if s.query != "" && cfg.String("topic.prefix") == "" {
		check("topic.prefix", errors.New("it must be set, because it is the name of the query's topic"))
	}
	if s.timestamped && len(cfg.List("timestamp.column.name")) == 0 && (len(s.timeBy) == 0 || s.query != "") {
		check("timestamp.column.name", fmt.Errorf("mode=%s needs the name of a timestamp column", mode))
	}
	if s.target, err = database.ConfluentTarget(cfg, timeout); err != nil {
		check("connection.url", err)
		return s, problems
	}
	for _, w := range s.target.SourceWarnings {
		problems = append(problems, connect.Problem{Property: "connection.url", Message: w, Warning: true})
	}
	if s.target.Dialect == database.SQLite && s.zone != time.UTC {
		check("db.timezone", errors.New("only UTC is supported for SQLite"))
	}
	return s, append(problems, s.target.Problems()...)
}

func patterns(list []string) (compiled []*regexp.Regexp, err error) {
	for _, expr := range list {
		re, err := java.Pattern(expr)
		if err != nil {
			return nil, err
		}
		compiled = append(compiled, re)
	}
	return compiled, nil
}

func mappings(list []string) (parsed []columnMapping, err error) {
	for _, entry := range list {
		i := strings.LastIndexByte(entry, ':')
		columns := strings.FieldsFunc(strings.Trim(entry[i+1:], "[] "), func(r rune) bool { return r == '|' })
		if i <= 0 || len(columns) == 0 {
			return nil, fmt.Errorf("invalid entry %q: it must be REGEX:COLUMN", entry)
		}
		for j := range columns {
			columns[j] = strings.TrimSpace(columns[j])
		}
		re, err := java.Pattern(strings.TrimSpace(entry[:i]))
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, columnMapping{re, columns})
	}
	return parsed, nil
}
