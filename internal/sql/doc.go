// Package sql plans and runs queries over topics. docs/users/sql.md describes the language.
//
// A query runs in one of three modes. A query over history reads the records that exist when it starts, and ends. A
// live query (--follow) goes on with new records. A persistent query, which is a materialized view or a continuous
// INSERT, is a live query whose plan is stored, and run by the cluster's SQL runners. When a row of a live result
// changes, the old row is retracted, and the new row is added.
//
// Prepare turns a statement into a tree of nodes in four passes. Binding resolves names to columns. Push-down moves
// conditions towards the scans, into joins and into rankings, and orders the joins. For a live query, each node then
// decides when its results are final, and asks its input for a watermark on that time. Pruning finally fixes the layout
// of each node's rows.
//
// A topic has no schema, so a scan gains a column whenever the query names a field, even from outside
// a subquery that selects *. Columns are therefore identities, not positions, and most nodes pass on
// whichever columns of their input are needed above them.
//
// Run connects the nodes to the operators of package engine, which have all windows, joins and state.
// One goroutine runs the operators; others fetch and decode records.
//
// A persistent query gets one more pass before pruning, which adds a repartition before each step that
// needs all rows of a key, and names the stores. Query.Encode stores the result, and DecodePlan reads it
// in a runner. Plan.Topology cuts it into sub-topologies, whose tasks build the same operators over
// durable stores.
//
// The files, in the order in which a query passes through them:
//
//	entry        query.go, persistent.go, settings.go, condition.go
//	binding      bind*.go, scope*.go, expr.go
//	tables       table*.go, latest.go, origin.go, catalog*.go
//	nodes        node*.go, scan*.go, window.go, aggregate*.go, combine.go, join*.go, sort.go, exchange.go, values.go
//	indexes      lookup*.go
//	cache        cache*.go
//	keys         key*.go, round.go, ties.go
//	checks       check*.go
//	late rows    correct.go, late*.go
//	analytic     correlate*.go, intersect.go, over*.go, aging.go
//	expressions  eval*.go, function*.go, problem*.go, guard*.go
//	in a client  run*.go, input.go, watermark*.go, source.go, pool.go
//	in a runner  plan.go, outdated.go, topology.go, task*.go
//	records      decode*.go, encode.go, spelling.go, shadowed.go
//	errors       state.go, batch_error.go
//
// An expression that cannot use a value ends a query, and fails a view; see problem_raise.go. bind_untyped.go describes
// how the values of fields without a type are read.
package sql
