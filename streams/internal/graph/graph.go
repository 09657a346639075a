// Package graph is the untyped half of package streams. A Builder collects the Nodes of a program,
// divides them into sub-topologies, and describes them. A Task runs the nodes of one sub-topology: it
// passes them records, and watermarks in the order in which the nodes were added.
//
// The package exists so that package streamstest can reach a program's topology, which package streams
// does not export. A Builder is used by one goroutine until it is frozen, and is then read-only.
//
// To run the main tests of this package:
//
//	go test ./streams
package graph

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/internal/engine/topology"
)

// Node is a step of a program.
type Node struct {
	Step, Name string
	// At is the file and line of the call that added the node.
	At string
	// Parents send the node records. Reads are the tables that it only looks up.
	Parents, Reads []*Node
	// Keyed means that all inputs above the node must be co-partitioned.
	Keyed bool
	// ReadsOld is set if the result depends on the values that the updates of a table replace.
	ReadsOld bool
	Order    Order
	// NamesTopics is set if the node's records choose their output topics.
	NamesTopics bool
	// Delay is how far the times of the node's records can be behind its watermark.
	Delay int64
	// Stores returns the stores that the node owns. Shares names those that other nodes may use too.
	Stores func(event.Policy) []topology.StoreSpec
	Shares []string
	// Global is the global table that the node looks up.
	Global string
	Source *Source
	Sink   *topology.Output
	// SchemaKeys is set if the keys of the Source have the schema IDs of a registry, which affect their partitions.
	SchemaKeys bool
	// KeyWarning applies to the Source if a later step keeps state under the Source's keys.
	KeyWarning string

	id       int
	children []*Node
}

// Source is the input of a node that reads a topic.
type Source struct {
	topology.Input
	// Raw is set for the topics of a foreign-key join, which have their own format.
	Raw  bool
	Open func(*Task) func([]topology.Record) error
	// Inspectors test the records before the node gets them.
	Inspectors []Inspector
}

// Builder is a program.
type Builder struct {
	nodes        []*Node
	repartitions []topology.Repartition
	globals      []topology.Global
	claims       map[string]string // what is named → where
	declared     []any
	serdes       map[reflect.Type]any
	onError      ErrorHandler
	errs         []error
	warnings     []Warning
	contents     []held
	batch        int
	frozen       atomic.Bool

	checks           []namedCheck
	watches          []Watch
	globalInspectors [][]Inspector // for each of globals
}

// ErrorHandler is the error policy of a program.
type ErrorHandler struct {
	// Topic is the topic to which Handle writes, if any.
	Topic string
	// NeedsRecords is set if Handle uses more of an input record than its offset.
	NeedsRecords bool
	Handle       func(t *Task, source *topology.Record, cause error) error
}

// Caller returns the file and line of the nearest caller outside of package streams.
func Caller() string {
	own := reflect.TypeFor[Builder]().PkgPath()
	public := strings.TrimSuffix(own, "/internal/graph")
	var stack [32]uintptr
	frames := runtime.CallersFrames(stack[:runtime.Callers(1, stack[:])])
	for {
		f, more := frames.Next()
		if !more || !strings.HasPrefix(f.Function, own+".") && !strings.HasPrefix(f.Function, public+".") {
			return fmt.Sprintf("%s:%d", f.File, f.Line)
		}
	}
}

// Errorf notes an error at the caller's line.
func (b *Builder) Errorf(format string, args ...any) {
	b.errs = append(b.errs, fmt.Errorf("%s: %s", Caller(), fmt.Sprintf(format, args...)))
}

// A Warning is a likely mistake in a program that may also be right as it is.
type Warning struct{ At, Text string }

// Warn notes a warning at the caller's line.
func (b *Builder) Warn(text string) { b.warnings = append(b.warnings, Warning{Caller(), text}) }

// Warnings returns the warnings of the program.
func (b *Builder) Warnings() []Warning { return slices.Concat(b.warnings, b.keyWarnings()) }

func (b *Builder) change() {
	if b.frozen.Load() {
		panic("streams: the Builder was changed after an application or a test driver was created from it")
	}
}

// Add adds a node, whose parents have been added.
func (b *Builder) Add(n *Node) *Node {
	b.change()
	n.id = len(b.nodes)
	n.At = Caller()
	n.Parents = b.own(n.Step, n.Parents)
	n.Reads = b.own(n.Step, n.Reads)
	for _, p := range n.Parents {
		p.children = append(p.children, n)
	}
	b.nodes = append(b.nodes, n)
	return n
}

func (b *Builder) own(step string, nodes []*Node) (own []*Node) {
	for _, n := range nodes {
		if n.id < len(b.nodes) && b.nodes[n.id] == n {
			own = append(own, n)
		} else {
			b.Errorf("%s: the inputs belong to different builders", step)
		}
	}
	return own
}

// maxName is the length of the longest name of a topic.
const maxName = 249

// CheckName reports whether a name can be part of the name of a topic, and notes an error if not.
func (b *Builder) CheckName(kind, name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	ok := name != "" && len(name) <= maxName && strings.Trim(name, allowed) == ""
	if !ok {
		b.Errorf("invalid %s name %q: use 1 to %d letters, digits, '.', '_' and '-'", kind, name, maxName)
	}
	return ok
}

// Claim reserves a name among those of its kind.
func (b *Builder) Claim(kind, name string) {
	b.change()
	if b.claims == nil {
		b.claims = map[string]string{}
	}
	if at, taken := b.claims[kind+" "+name]; taken {
		b.Errorf("duplicate %s name %q: it is also used at %s", kind, name, at)
	} else if b.CheckName(kind, name) {
		b.claims[kind+" "+name] = Caller()
	}
}

// Declare notes that a node uses a shared store, and reports whether an earlier node did.
func (b *Builder) Declare(store any) (known bool) {
	if known = slices.Contains(b.declared, store); !known {
		b.declared = append(b.declared, store)
	}
	return known
}

// AddRepartition declares a repartition topic.
func (b *Builder) AddRepartition(r topology.Repartition) {
	b.Claim("repartition", r.Name)
	b.repartitions = append(b.repartitions, r)
}

// AddGlobal declares a global table.
func (b *Builder) AddGlobal(g topology.Global, inspectors ...Inspector) {
	b.Claim("store", g.Store)
	b.globals = append(b.globals, g)
	b.globalInspectors = append(b.globalInspectors, inspectors)
}

// Values returns a map in which package streams keeps a value for each type.
func (b *Builder) Values() map[reflect.Type]any {
	if b.serdes == nil {
		b.serdes = map[reflect.Type]any{}
	}
	return b.serdes
}

// SetErrorHandler sets the error policy.
func (b *Builder) SetErrorHandler(h ErrorHandler) {
	b.change()
	b.onError = h
}

// LimitBatch sets the maximum number of records between two steps, for the tests that show that the
// output does not depend on it.
func (b *Builder) LimitBatch(records int) {
	b.change()
	b.batch = records
}

// WindowBytes returns the number of bytes at the end of a serde's keys that do not affect their partition.
func WindowBytes(serde any) int {
	if w, ok := serde.(interface{ WindowBytes() int }); ok {
		return w.WindowBytes()
	}
	return 0
}

// Err returns the errors of the program.
func (b *Builder) Err() error {
	if len(b.errs) == 0 && len(b.nodes) == 0 && len(b.globals) == 0 {
		return errors.New("empty topology: read a topic with From or TableOf")
	}
	if b.onError.Handle == nil {
		return errors.New("the Builder was not created by NewBuilder")
	}
	errs := slices.Clone(b.errs)
	for _, n := range b.nodes {
		if n.Source != nil && !n.Source.Internal && n.Source.Topic != "" && n.Source.Topic == b.onError.Topic {
			errs = append(errs, fmt.Errorf(
				"%s: the dead letter topic %q is also an input, so a bad record would fail without end",
				n.At, b.onError.Topic))
		}
	}
	return errors.Join(errs...)
}

// State reads the stores of a running program.
type State struct{ stores Stores }

// Stores is the source of a State.
type Stores interface {
	// Partitions returns the partition count of a store, and that of its input, which determines the
	// partition of a key and can be lower.
	Partitions(store string) (all, keyed int32, err error)
	// Read calls f with one partition of a store. The partition of a global store is -1.
	Read(store string, partition int32, f func(topology.Reader) error) error
}

// NewState returns the State of stores.
func NewState(stores Stores) *State { return &State{stores} }

// Stores returns the argument of NewState.
func (s *State) Stores() Stores { return s.stores }
