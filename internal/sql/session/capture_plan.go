package session

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"reflect"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
)

// This file decides which tables of a capture get a SQL table, and under which names. It does no I/O.

// A capturePlan is what the catalog lacks of a capture.
type capturePlan struct {
	origins map[string]*sql.Origin // the changes by topic; nil removes an origin
	missing []missingTable
}

type missingTable struct {
	restclient.CapturedTable
	origin *sql.Origin
}

// tablesByTopic returns a table for each topic of change events. It prefers a table that a capture has created.
func tablesByTopic(entries []catalog.Entry) map[string]catalog.Entry {
	tables := map[string]catalog.Entry{}
	for _, e := range entries {
		other, found := tables[e.Table.Topic]
		if e.Kind == catalog.Table && e.Table.Format == sql.FormatDebezium && (!found || other.KeepsName) {
			tables[e.Table.Topic] = e
		}
	}
	return tables
}

func planCapture(
	capture restclient.Capture, stored map[string]*sql.Origin, entries []catalog.Entry, topics []string,
) capturePlan {
	plan := capturePlan{origins: map[string]*sql.Origin{}}
	declared := tablesByTopic(entries)
	origins := originsOf(capture)
	isKnown := false
	for topic, origin := range stored {
		if origin.Connector != capture.Connector {
			continue
		}
		isKnown = true
		// If both the SQL table and the database's table are gone, a later table with the name is a new one.
		if _, isDeclared := declared[topic]; !isDeclared && origins[topic] == nil {
			plan.origins[topic] = nil
		}
	}
	// An adopted capture has no stored origins, so any topic without a table may be that of a dropped table.
	adopts := capture.Adopted && !isKnown
	usesSQL := func(topic string) bool { return declared[topic].ID != "" }
	if adopts && !capture.HasRequests() && !slices.ContainsFunc(slices.Collect(maps.Keys(origins)), usesSQL) {
		return plan
	}

	for _, t := range capture.Tables {
		need := capture.Needs[t.Topic]
		mayBeDropped := stored[t.Topic] != nil || adopts && need != restclient.TableWithNewTopic
		switch {
		case t.Skipped != "" || !slices.Contains(topics, t.Topic):
		case usesSQL(t.Topic), mayBeDropped && need != restclient.TableRequested:
			if !reflect.DeepEqual(stored[t.Topic], origins[t.Topic]) {
				plan.origins[t.Topic] = origins[t.Topic]
			}
		case need != restclient.TableNotNeeded:
			plan.missing = append(plan.missing, missingTable{CapturedTable: t, origin: origins[t.Topic]})
		}
	}
	// The command and the worker list the tables in different orders, but must choose the same names.
	slices.SortFunc(plan.missing, func(a, b missingTable) int { return cmp.Compare(a.Name, b.Name) })
	return plan
}

// originsOf returns the origins of a capture's tables by topic.
func originsOf(capture restclient.Capture) map[string]*sql.Origin {
	type qualified struct{ schema, table string }
	exists := map[qualified]bool{}
	for _, t := range capture.Tables {
		exists[qualified{cmp.Or(t.Schema, t.Database), t.Table}] = true
	}
	origins := map[string]*sql.Origin{}
	for _, t := range capture.Tables {
		if t.Skipped != "" && origins[t.Topic] != nil { // a skipped table may have the topic name of another
			continue
		}
		o := &sql.Origin{
			Connector:   capture.Connector,
			Database:    t.Database,
			Schema:      cmp.Or(t.Schema, t.Database),
			Table:       t.Table,
			Unqualified: t.Unqualified,
			Postgres:    t.Schema != "",
		}
		preferred := capture.DefaultSchema
		if !o.Postgres { // the server has no search path, and the connector is usually named after the URL's database
			preferred = cmp.Or(preferred, capture.Connector)
		}
		if exists[qualified{preferred, t.Table}] {
			o.Unqualified = preferred
		}
		for _, c := range t.Comparisons {
			o.Comparisons = append(o.Comparisons, sql.Comparison(c))
		}
		origins[t.Topic] = o
	}
	return origins
}

// chooseNames returns the shortest free name for each table. The tables that a query of the database finds most easily
// choose first, so that orders is neither archive.orders nor "Orders", and a_b is not "a b".
func chooseNames(tables []missingTable, entries []catalog.Entry, topics []string) []string {
	taken := map[string]bool{}
	for _, topic := range topics {
		taken[strings.ToLower(topic)] = true
	}
	for _, e := range entries {
		taken[strings.ToLower(e.Name)] = true
	}
	names := make([]string, len(tables))
	const ranks = 4
	for rank := range ranks {
		for i, t := range tables {
			if rankOf(t.origin) != rank {
				continue
			}
			candidates := namesFor(t)
			free := slices.IndexFunc(candidates, func(name string) bool { return !taken[strings.ToLower(name)] })
			if free < 0 { // creating the table will report the conflict
				free = len(candidates) - 1
			}
			names[i] = candidates[free]
			taken[strings.ToLower(names[i])] = true
		}
	}
	return names
}

func rankOf(o *sql.Origin) int {
	switch {
	case !o.IsDefault():
		return 3
	case o.Table != catalog.PlainName(o.Table):
		return 2
	case o.Table != strings.ToLower(o.Table):
		return 1
	}
	return 0
}

// namesFor returns the possible names of a table, the best first.
func namesFor(t missingTable) (names []string) {
	o := t.origin
	add := func(parts ...string) { names = append(names, catalog.PlainName(strings.Join(parts, "_"))) }
	if o.IsShadowed() {
		add(o.Schema, o.Table)
	} else {
		add(o.Table)
		add(o.Connector, o.Table)
	}
	add(o.Connector, o.Schema, o.Table)
	add(o.Table, fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(t.Topic))))
	return names
}
