package connectcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/worker"
)

// checkNoLoop rejects a target from which the rows would return to the source: the source itself, or a database that
// is already copied into the source, as after the same command with its URLs swapped. Each write of the sink would come
// back as a change, without end, and old rows would overwrite newer ones in the original.
func (c *captureCommand) checkNoLoop(ctx context.Context) error {
	if c.sink.url == nil {
		return nil
	}
	if c.wouldCapture(ctx, c.config, c.sink.url) {
		return invalid([]string{"the target is the database that is being captured; name another one after --to"})
	}
	configs, err := c.allConfigs(ctx)
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		source := configs[name][copyOfProperty]
		address, _, _ := strings.Cut(configs[name]["connection.url"], "?")
		back, err := parseDatabaseURL(address, func(string) string { return "" })
		if err == nil && c.wouldCapture(ctx, configs[source], c.sink.url) && c.wouldCapture(ctx, c.config, &back) {
			return invalid([]string{fmt.Sprintf("the target is already being copied into this database, so the rows "+
				"would circle between them; swap the URLs, or to reverse the copy, first run `%s connect delete %s %s%s`",
				c.h.Name(), source, name, slotFlag(configs[source]))})
		}
	}
	return err
}

// wouldCapture reports whether a source with this config would capture a copy of the command's tables in a database.
func (c *captureCommand) wouldCapture(ctx context.Context, source map[string]string, in *databaseURL) bool {
	isPostgres := in.class == postgresClass
	if source["database.port"] != in.port || (isPostgres && source["database.dbname"] != in.database) {
		return false
	}
	isSelected := func(t worker.CapturedTable) bool {
		name := in.database + "." + t.Table
		if isPostgres {
			name = cmp.Or(in.schema, t.Schema, "public") + "." + t.Table
		}
		include := cmp.Or(source[includeProperty(in.class)], ".*")
		return filterMatches(include, name) && !filterMatches(source[removedProperty], name)
	}
	// A pattern selects a table that does not exist yet, even in a database without tables.
	tables := append(slices.Clone(c.tables), worker.CapturedTable{})
	return slices.ContainsFunc(tables, isSelected) && isSameHost(ctx, source["database.hostname"], in.host)
}

// isSameHost reports whether two names are known to have an address in common, as localhost and 127.0.0.1 do.
func isSameHost(ctx context.Context, a, b string) bool {
	if strings.EqualFold(a, b) {
		return true
	}
	// Only the worker has to be able to resolve the names.
	first, _ := net.DefaultResolver.LookupHost(ctx, a)
	second, _ := net.DefaultResolver.LookupHost(ctx, b)
	return slices.ContainsFunc(first, func(address string) bool { return slices.Contains(second, address) })
}
