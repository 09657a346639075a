package iceberg

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/internal/configdef"
	"ottla.dev/ottla/internal/iceberg"
)

// The sink's properties have the names of Apache's Iceberg sink, so that an existing config keeps working. This file
// defines them, and resolves the settings of a table: iceberg.table.db.t.id-columns, for example, overrides
// iceberg.tables.default-id-columns for the table db.t.

const (
	tablesProperty        = "iceberg.tables"
	dynamicProperty       = "iceberg.tables.dynamic-enabled"
	routeFieldProperty    = "iceberg.tables.route-field"
	autoCreateProperty    = "iceberg.tables.auto-create-enabled"
	locationProperty      = "iceberg.tables.auto-create-location"
	forceOptionalProperty = "iceberg.tables.schema-force-optional"
	ignoreCaseProperty    = "iceberg.tables.schema-case-insensitive"
	intervalProperty      = "iceberg.control.commit.interval-ms"
	maintenanceProperty   = "ottla.maintenance.enabled"

	catalogPrefix     = "iceberg.catalog."
	createPropsPrefix = "iceberg.tables.auto-create-props."
	writePropsPrefix  = "iceberg.tables.write-props."
	// A setting of one table is tablePrefix + NAME + "." + SETTING, and its default is defaultPrefix + SETTING.
	tablePrefix   = "iceberg.table."
	defaultPrefix = "iceberg.tables.default-"
)

// The settings of one table.
const (
	branchSetting      = "commit-branch"
	idColumnsSetting   = "id-columns"
	partitionBySetting = "partition-by"
	routeRegexSetting  = "route-regex"
)

const mainBranch = "main"

func configDef() connect.ConfigDef {
	return slices.Concat(
		configdef.Group("Tables", tableProperties()),
		configdef.Group("Schemas", schemaProperties()),
		configdef.Group("Upserts", upsertProperties()),
		configdef.Group("Commits", commitProperties()),
		configdef.Group("Catalog", catalogProperties()),
		ignoredProperties(),
	)
}

func flag(name, doc string) connect.Property {
	return connect.Property{Name: name, Type: connect.PropertyBoolean, Default: "false", Doc: doc}
}

func tableProperties() connect.ConfigDef {
	const ofTable = tablePrefix + "*."
	return connect.ConfigDef{
		{Name: tablesProperty, Type: connect.PropertyList, Doc: "The tables, each as `namespace.name`."},
		{
			Name: nameFormatProperty,
			Doc: "In upserts, the table of each captured table, such as `lake.${source.table}`. It can also have " +
				"`${source.db}`, `${source.schema}` and `${topic}`.",
			Check: checkNameFormat,
		},
		flag(dynamicProperty, "Take the name of each record's table from the route field."),
		{Name: routeFieldProperty, Doc: "The field of the value that selects the tables. Dots lead into structs."},
		{
			Name:  ofTable + routeRegexSetting,
			Doc:   "The table gets the records whose whole route field matches this expression.",
			Check: checkRouteRegex,
		},
		flag(autoCreateProperty, "Create a missing table, and its namespace, from the first record."),
		{
			Name: locationProperty,
			Doc: "A directory, such as `s3://bucket/lake`, in which new tables are at `NAMESPACE/NAME`. Without it, " +
				"the catalog or the namespace decides.",
			Check: iceberg.CheckLocation,
		},
		{Name: createPropsPrefix + "*", Doc: "Properties of the tables that the sink creates."},
		{
			Name: defaultPrefix + partitionBySetting,
			Doc: "The partitioning of new tables: a list of columns, `year(c)`, `month(c)`, `day(c)`, `hour(c)`, " +
				"`bucket(c, N)` and `truncate(c, N)`.",
		},
		{Name: ofTable + partitionBySetting, Doc: "The partitioning of one new table."},
		{Name: defaultPrefix + idColumnsSetting, Doc: "The columns that identify a row, for upserts."},
		{Name: ofTable + idColumnsSetting, Doc: "The ID columns of one table."},
		tombstoneProperty(),
		{Name: writePropsPrefix + "*", Doc: "Replace table properties, such as `write.parquet.compression-codec`."},
	}
}

func schemaProperties() connect.ConfigDef {
	return connect.ConfigDef{
		flag(rows.EvolveProperty, "Add columns, widen their types and make them optional, as records require."),
		{
			Name:    maxRewriteProperty,
			Type:    connect.PropertyLong,
			Default: "10737418240",
			Check:   connect.AtLeast(0),
			Doc:     "The size of the largest table that the sink rewrites to turn a `long` column into a `double`.",
		},
		badrecord.InexactValues("", "Whether to reject or round a number without a schema that has more digits than "+
			"its `double` column."),
		flag(forceOptionalProperty, "Make all new columns optional."),
		flag(ignoreCaseProperty, "Match fields with columns regardless of case."),
		badrecord.StandIns(""),
		{
			Name:    rows.UnknownFieldsProperty,
			Default: "reject",
			Values:  []string{"reject", "ignore"},
			Doc: "Without schema evolution, whether to reject a record that has a value for which the table has " +
				"no column, or to leave that value out, as Apache's sink does. With or without it, `ignore` also " +
				"accepts null for an empty array or object that has no column.",
		},
	}
}

// earlierRounding keeps a sink running whose JSON converter has read long numbers as doubles.
func earlierRounding() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: badrecord.InexactProperty,
		Value:    "accept",
		Applies: func(cfg connect.Config) bool {
			class := cfg.Original()["value.converter"]
			hasSchemas := cfg.Original()["value.converter.schemas.enable"] != "false"
			return class == "" || strings.Contains(class, "JsonConverter") && !hasSchemas
		},
		Risk: "a JSON number with more than 15 digits may be rounded",
	}
}

func commitProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    intervalProperty,
			Type:    connect.PropertyInt,
			Default: "300000",
			Check:   connect.AtLeast(0),
			Doc:     "The time between the commits of a task.",
		},
		{Name: defaultPrefix + branchSetting, Doc: "The branch to commit to, instead of `main`."},
		{Name: tablePrefix + "*." + branchSetting, Doc: "The branch of one table."},
		{
			Name:    maintenanceProperty,
			Type:    connect.PropertyBoolean,
			Default: "true",
			Doc:     "Merge small files, remove the sink's orphan files, and expire snapshots in the tables that it created.",
		},
	}
}

// ignoredProperties returns the properties with which Apache's sink configures its control topic, its coordinator and
// Hadoop. This sink needs none of these, and accepts the properties only for compatibility.
func ignoredProperties() connect.ConfigDef {
	def := connect.ConfigDef{
		{Name: "iceberg.control.commit.timeout-ms", Type: connect.PropertyInt},
		{Name: "iceberg.control.commit.threads", Type: connect.PropertyInt},
		{Name: "iceberg.control.commit.max-consecutive-failures", Type: connect.PropertyInt},
		{Name: "iceberg.coordinator-executor-keep-alive-timeout-ms", Type: connect.PropertyLong},
		{Name: "iceberg.catalog"},
		{Name: "iceberg.control.topic"},
		{Name: "iceberg.control.group-id"},
		{Name: "iceberg.control.group-id-prefix"},
		{Name: "iceberg.connect.group-id"},
		{Name: "iceberg.coordinator.transactional.prefix"},
		{Name: "iceberg.hadoop-conf-dir"},
		{Name: "iceberg.hadoop.*", Type: connect.PropertyPassword},
		{Name: "iceberg.kafka.*", Type: connect.PropertyPassword},
	}
	for i := range def {
		def[i].Ignored = true
	}
	return def
}

// compileRouteRegex returns an expression that must match the whole value of the route field.
func compileRouteRegex(text string) (*regexp.Regexp, error) {
	// Check the text on its own first. An invalid text such as "a)(b" would compile inside the added group.
	if _, err := regexp.Compile(text); err != nil {
		return nil, err
	}
	return regexp.Compile(`^(?:` + text + `)$`)
}

func checkRouteRegex(text string) error {
	_, err := compileRouteRegex(text)
	return err
}

// settings is the configuration for one table.
type settings struct {
	name        iceberg.Identifier
	branch      string
	idColumns   []string
	partitionBy []string
	routeRegex  *regexp.Regexp // nil if there is none
	upsert      bool
}

func settingsOf(cfg connect.Config, name string) (settings, error) {
	identifier, err := iceberg.ParseIdentifier(name)
	if err != nil {
		return settings{}, err
	}
	own := cfg.WithPrefix(tablePrefix + name + ".")
	get := func(setting string) string {
		// An empty value counts as set, so that one table can opt out of a default such as the partitioning.
		if value, set := own[setting]; set {
			return strings.TrimSpace(value)
		}
		return cfg.String(defaultPrefix + setting)
	}
	s := settings{
		name:        identifier,
		branch:      get(branchSetting),
		idColumns:   splitTerms(get(idColumnsSetting)),
		partitionBy: splitTerms(get(partitionBySetting)),
		upsert:      isUpsert(cfg),
	}
	s.branch = cmp.Or(s.branch, mainBranch)
	if text, set := own[routeRegexSetting]; set {
		s.routeRegex, err = compileRouteRegex(strings.TrimSpace(text))
	}
	return s, err
}

// splitTerms splits a list at the commas that are not in parentheses, so that "bucket(id, 8)" remains one term.
func splitTerms(text string) (terms []string) {
	depth := 0
	for _, term := range strings.FieldsFunc(text, func(r rune) bool {
		switch r {
		case '(':
			depth++
		case ')':
			depth--
		}
		return r == ',' && depth == 0
	}) {
		if term = strings.TrimSpace(term); term != "" {
			terms = append(terms, term)
		}
	}
	return terms
}

// tableNames returns the tables of static routing, each once.
func tableNames(cfg connect.Config) []string {
	return slices.Compact(slices.Sorted(slices.Values(cfg.List(tablesProperty))))
}

// problem returns err as a problem of a property. If err wraps a connect.Problem, it returns that problem instead.
func problem(property string, err error) connect.Problem {
	p := connect.Problem{Property: property, Message: err.Error()}
	errors.As(err, &p)
	return p
}

func warning(property, format string, args ...any) connect.Problem {
	return connect.Problem{Property: property, Message: fmt.Sprintf(format, args...), Warning: true}
}

func newSchemaRules(cfg connect.Config) rows.Rules {
	evolve := cfg.Bool(rows.EvolveProperty)
	ignore := cfg.String(rows.UnknownFieldsProperty) == "ignore"
	// With evolution, an unknown field gets a column and is never ignored. A schemaless [] or {} shows no type for a
	// column, so "ignore" applies to it in either case.
	return rows.Rules{
		Evolve:        evolve,
		ForceOptional: cfg.Bool(forceOptionalProperty),
		IgnoreCase:    cfg.Bool(ignoreCaseProperty),
		IgnoreUnknown: !evolve && ignore,
		IgnoreEmpty:   ignore,
		RoundUntyped:  badrecord.AcceptsInexact(cfg),
		WideAsText:    cfg.String(nameFormatProperty) != "",

		AcceptStandIns: badrecord.AcceptsStandIns(cfg),
	}
}
