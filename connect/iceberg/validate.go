package iceberg

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// The worker validates a config before it creates or changes the connector. Properties that contradict each other are
// errors. A setting without effect, such as a partitioning for a misspelled table, is a warning. So are an unreachable
// catalog and a missing table, because both can be resolved without a change of the config.

const validationTimeout = 15 * time.Second

func validate(ctx context.Context, env connect.Env) []connect.Problem {
	ctx, cancel := context.WithTimeout(ctx, validationTimeout)
	defer cancel()
	problems := checkConfig(env.Config)
	catalog, err := openCatalog(ctx, env)
	if err != nil {
		p := problem(catalogPrefix+"uri", err)
		p.Warning = errors.Is(err, iceberg.ErrUnavailable)
		return append(problems, p)
	}
	defer closeCatalog(catalog)
	// The table names may be invalid, so the tables are loaded only for a config without errors.
	if connect.Errors(problems) != nil {
		return problems
	}
	for _, name := range tableNames(env.Config) {
		problems = append(problems, checkTable(ctx, env.Config, catalog, name)...)
	}
	return problems
}

func checkTable(ctx context.Context, cfg connect.Config, catalog iceberg.Catalog, name string) []connect.Problem {
	identifier, _ := iceberg.ParseIdentifier(name) // checkConfig has accepted it
	loaded, err := catalog.LoadTable(ctx, identifier)
	switch {
	case isMissing(err) && cfg.Bool(autoCreateProperty):
		return nil
	case isMissing(err):
		return []connect.Problem{warning(tablesProperty, "%v", missingTable(identifier))}
	case errors.Is(err, iceberg.ErrUnavailable):
		return []connect.Problem{warning(catalogPrefix+"uri", "cannot load table %s: %v", name, err)}
	case err != nil:
		return []connect.Problem{problem(catalogPrefix+"uri", fmt.Errorf("cannot load table %s: %w", name, err))}
	}
	if err := checkWritable(loaded); err != nil {
		return []connect.Problem{problem(tablesProperty, err)}
	}
	return nil
}

// checkConfig finds the problems that need no catalog.
func checkConfig(cfg connect.Config) []connect.Problem {
	return slices.Concat(checkRouting(cfg), checkTableSettings(cfg), checkFileProperties(cfg))
}

// checkNameFormatRouting finds the properties that conflict with a name format, which selects the tables by itself.
func checkNameFormatRouting(cfg connect.Config) (problems []connect.Problem) {
	conflict := func(property string, isSet bool) {
		if isSet {
			problems = append(problems, problem(property, errors.New("must not be set with "+nameFormatProperty)))
		}
	}
	conflict(tablesProperty, len(tableNames(cfg)) > 0)
	conflict(dynamicProperty, cfg.Bool(dynamicProperty))
	conflict(routeFieldProperty, cfg.String(routeFieldProperty) != "")
	if !isUpsert(cfg) {
		problems = append(problems, problem(nameFormatProperty, errors.New("needs "+upsertProperty+"=true")))
	}
	return problems
}

func checkRouting(cfg connect.Config) (problems []connect.Problem) {
	if cfg.String(nameFormatProperty) != "" {
		return checkNameFormatRouting(cfg)
	}
	names := tableNames(cfg)
	routed := cfg.String(routeFieldProperty) != ""
	switch dynamic := cfg.Bool(dynamicProperty); {
	case dynamic && len(names) > 0:
		return []connect.Problem{{Property: tablesProperty, Message: "must not be set with " + dynamicProperty}}
	case dynamic && !routed:
		return []connect.Problem{{Property: routeFieldProperty, Message: "is required by " + dynamicProperty}}
	case !dynamic && len(names) == 0:
		return []connect.Problem{{Property: tablesProperty, Message: "name a table, or set " + dynamicProperty}}
	// This is allowed, but equal keys of different topics would replace each other's rows.
	case !routed && len(names) > 1 && isUpsert(cfg):
		problems = append(problems, warning(tablesProperty,
			"each of these tables gets the rows of all topics; for a table per topic, set %s instead",
			nameFormatProperty))
	}
	for _, name := range names {
		regexProperty := tablePrefix + name + "." + routeRegexSetting
		switch s, err := settingsOf(cfg, name); {
		case err != nil:
			problems = append(problems, problem(tablesProperty, err))
		case routed && s.routeRegex == nil:
			problems = append(problems, warning(regexProperty, "is not set, so table %s gets no records", name))
		case !routed && s.routeRegex != nil:
			problems = append(problems, warning(regexProperty, "has no effect without %s", routeFieldProperty))
		}
	}
	return problems
}

// checkTableSettings finds settings of tables that the connector does not write to.
func checkTableSettings(cfg connect.Config) (problems []connect.Problem) {
	// If records name their tables, any name may turn up.
	if isDynamic(cfg) {
		return nil
	}
	names := tableNames(cfg)
	for _, rest := range slices.Sorted(maps.Keys(cfg.WithPrefix(tablePrefix))) {
		// rest is NAME.SETTING, and the name contains dots itself.
		name := rest[:max(0, strings.LastIndex(rest, "."))]
		if !slices.Contains(names, name) {
			problems = append(problems, warning(tablePrefix+rest, "has no effect: %s is not in %s",
				name, tablesProperty))
		}
	}
	return problems
}

// checkFileProperties checks the Iceberg table properties in the config, which would otherwise fail only when a table
// is created or a file is written.
func checkFileProperties(cfg connect.Config) (problems []connect.Problem) {
	for _, prefix := range []string{createPropsPrefix, writePropsPrefix} {
		properties := cfg.WithPrefix(prefix)
		for _, name := range slices.Sorted(maps.Keys(properties)) {
			if err := checkFileProperty(name, properties[name]); err != nil {
				problems = append(problems, problem(prefix+name, err))
			}
		}
	}
	return problems
}

func checkFileProperty(name, value string) error {
	one := map[string]string{name: value}
	switch {
	case name == "write.format.default" && !strings.EqualFold(value, "parquet"):
		return fmt.Errorf("format %q is not supported; the sink writes Parquet", value)
	case name == "format-version" && value != "2":
		return fmt.Errorf("format version %q is not supported; the sink writes version 2", value)
	}
	if _, err := targetFileBytes(one); err != nil {
		return err
	}
	return datafile.CheckProperties(one)
}
