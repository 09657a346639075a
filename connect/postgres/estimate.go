package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// The catalog's count of a table's rows is from its last ANALYZE or VACUUM. A table that has just been filled has no
// count or an earlier one, by which the progress of its copy would be far too high. This file counts the rows in a
// sample of such a table's pages instead.

// estimateFormat is an expression for the rows of a table and its partitions. Its arguments are the table's OID and
// name. It trusts the catalog if at most a tenth of the pages and rows have changed since, and otherwise reads about
// 1,000 pages.
const estimateFormat = `(SELECT CASE WHEN tuples > 0 AND abs(pages - known) <= known / 10 AND changed <= tuples / 10
		THEN tuples
		ELSE greatest(pages / 1000, 1) *
			(SELECT count(*) FROM %[2]s TABLESAMPLE SYSTEM (100 / greatest(pages / 1000, 1)) REPEATABLE (0)) END::int8
	FROM (SELECT sum(greatest(reltuples, 0)::float8), sum(relpages), sum(pg_stat_get_mod_since_analyze(oid)),
			coalesce(sum(pg_relation_size(oid)), 0)::float8 / current_setting('block_size')::int
		FROM pg_class WHERE relkind = 'r'
			AND oid = ANY (array(SELECT relid::oid FROM pg_partition_tree(%[1]d::oid::regclass)) || %[1]d::oid)
	) statistics (tuples, known, changed, pages))`

func estimateOf(t tableInfo) string { return fmt.Sprintf(estimateFormat, t.oid, publishedName(t)) }

// estimateRows returns about how many rows some tables have together, or 0 if that is unknown, as while one of them is
// locked.
func (t *task) estimateRows(ctx context.Context, tables ...tableInfo) (total int64) {
	for batch := range slices.Chunk(tables, tablesPerQuery) {
		var terms []string
		for _, table := range batch {
			terms = append(terms, estimateOf(table))
		}
		rows, err := t.count(ctx, "SELECT "+strings.Join(terms, " + "))
		if err != nil {
			return 0
		}
		total += rows
	}
	return total
}
