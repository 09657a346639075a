package graph

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file runs the tests of what a program assumes of its user topics. Their errors stop the application under every
// error policy, because no single record is at fault.

// A Check tests the cluster before the application with a consumer group starts.
type Check = func(ctx context.Context, client *kgo.Client, group string) error

// A Watch tests the cluster while the application runs. It returns when the test fails or ctx ends.
type Watch = func(ctx context.Context, client *kgo.Client) error

type namedCheck struct {
	entry string
	run   Check
}

// AddCheck adds a check. entry is the entry of Options.AcceptChanges that turns it off, or "".
func (b *Builder) AddCheck(entry string, c Check) { b.checks = append(b.checks, namedCheck{entry, c}) }

// Checks returns the checks of the program that the accepted entries leave on.
func (b *Builder) Checks(accepted []string) (checks []Check) {
	for _, c := range b.checks {
		if c.entry == "" || !slices.Contains(accepted, c.entry) {
			checks = append(checks, c.run)
		}
	}
	return checks
}

// AddWatch adds a watch.
func (b *Builder) AddWatch(w Watch) { b.watches = append(b.watches, w) }

// Watches returns the watches of the program.
func (b *Builder) Watches() []Watch { return b.watches }

// An Inspector returns a test of a topic's records for one goroutine, or nil if the program needs none.
type Inspector func(Inspection) func([]topology.Record) error

// An Inspection is the place of an Inspector's test.
type Inspection struct {
	// Partition is -1 for a global table.
	Partition int32
	// ReachesTable is set if a table keeps the last record of each key, and no Process step can have changed that.
	ReachesTable bool

	accepted []string
}

// Accepts reports whether Options.AcceptChanges has an entry.
func (i Inspection) Accepts(entry string) bool { return slices.Contains(i.accepted, entry) }

// inspected returns a function that calls next with the records that have passed the tests.
func (i Inspection) inspected(
	inspectors []Inspector, next func([]topology.Record) error,
) func([]topology.Record) error {
	for _, inspector := range inspectors {
		test := inspector(i)
		if test == nil {
			continue
		}
		after := next
		next = func(records []topology.Record) error {
			if err := test(records); err != nil {
				return err
			}
			return after(records)
		}
	}
	return next
}

// inspectedGlobals returns the global tables with the tests of their records.
func (b *Builder) inspectedGlobals(o Options) []topology.Global {
	globals := slices.Clone(b.globals)
	for i, g := range b.globals {
		if g.Open != nil {
			continue
		}
		run := Inspection{Partition: -1, ReachesTable: true, accepted: o.AcceptChanges}
		test := run.inspected(b.globalInspectors[i], func([]topology.Record) error { return nil })
		var batch [1]topology.Record
		globals[i].Entry = func(r *topology.Record) (key, value []byte, err error) {
			batch[0] = *r
			if err := test(batch[:]); err != nil || g.Entry == nil {
				return r.Key, r.Value, err
			}
			return g.Entry(r)
		}
	}
	return globals
}

// reachesTable is Inspection.ReachesTable for the records of a node.
func reachesTable(program []*Node, from *Node) bool {
	reached := map[*Node]bool{from: true}
	written := map[string]bool{} // the repartition topics that the records reach
	for _, n := range program {  // parents precede their children, and writers their readers
		viaTopic := n.Source != nil && n.Source.Internal && written[n.Source.Topic]
		viaParent := slices.ContainsFunc(n.Parents, func(parent *Node) bool { return reached[parent] })
		switch {
		case !viaTopic && !viaParent:
		case n.Step == "Table" || n.Step == "VersionedTable":
			return true
		case n.Stores != nil || n.Step == "Process":
		case n.Sink != nil && n.Sink.Internal:
			written[n.Sink.Topic] = true
		default:
			reached[n] = true
		}
	}
	return false
}
