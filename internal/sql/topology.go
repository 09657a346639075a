package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file turns a stored plan into the topology that a runner executes, in the sense of Kafka Streams. It cuts the
// plan at each exchange, which is a repartition topic. A view of orders JOIN customers becomes three stages: two read a
// topic each and repartition its rows by the join key, and the third joins them and writes the view. Each stage runs as
// one task for each partition of its input.

// TaskOptions are the settings and callbacks that the tasks of a persistent query get from their runner.
type TaskOptions struct {
	Grace    int64 // in milliseconds
	Registry decode.Registry
	// StopsAtError is for an INSERT: an error that a row raises fails the task, instead of being passed to Gap.
	StopsAtError bool
	// Warn gets the warnings that do not concern a single record. Tasks call it concurrently.
	Warn func(string)
	// Gap gets the reason why the results of a task are incomplete, or nil when they no longer are. The first argument
	// identifies the task. Tasks call it concurrently, and keep running. It may be nil.
	Gap func(task any, gap error)
	// Loss gets the description of records that a task has read and their topic has lost, also whenever the task is
	// opened again. Tasks call it concurrently. It may be nil.
	Loss func(cause string)
	// Dropped gets all drops of a task before each commit that adds to them, and whenever the task is opened again. Tasks
	// call it concurrently. It may be nil.
	Dropped func(Drops)
}

// stage is a sub-topology: the steps between topics.
type stage struct {
	// outputs are exchanges, or nil for the result. Several share a stage if they read the same topic,
	// since a consumer group has one offset for each partition.
	outputs []*exchange
	topic   string      // the input, unless there are exchanges
	inputs  []*exchange // in the order of the sub-topology's inputs
	stores  []string
	timed   bool // a scan has a watermark
	// keyedView means that the stage keeps the latest rows of a view, without an exchange before them.
	keyedView bool
}

// Topology returns the sub-topologies, repartition topics and stores of the plan.
func (p *Plan) Topology(o TaskOptions) *topology.Topology {
	t := &topology.Topology{RegroupAdvice: recreateInputView}
	var stages []*stage
	// Walk from the result (nil) towards the scans. Each exchange that a stage reads is the output of another.
	for queue := []*exchange{nil}; len(queue) > 0; queue = queue[1:] {
		// The capacity of 1 keeps a later append to outputs from overwriting the queue.
		s := &stage{outputs: queue[:1:1]}
		s.collect(p.top(queue[0]))
		for _, x := range s.inputs {
			queue = append(queue, x)
			t.Repartitions = append(t.Repartitions, topology.Repartition{
				Name:       x.topic,
				Partitions: int32(x.partitions),
			})
		}
		t.Watermarks = t.Watermarks || s.timed
		// Two scans of one topic, as in a self-join, must share a stage; see stage.outputs.
		i := slices.IndexFunc(stages, func(other *stage) bool { return s.topic != "" && other.topic == s.topic })
		if i >= 0 {
			stages[i].outputs = append(stages[i].outputs, queue[0])
			stages[i].stores = append(stages[i].stores, s.stores...)
			stages[i].keyedView = stages[i].keyedView || s.keyedView
		} else {
			stages = append(stages, s)
		}
	}

	for _, s := range stages {
		sub := topology.Subtopology{
			Open: func(c topology.Context) (topology.Task, error) { return openTask(p, s, c, o) },
		}
		if s.topic != "" {
			// Observed means that the task reports the event times itself, since they come from an expression of the
			// query.
			sub.Inputs = []topology.Input{{Topic: s.topic, Observed: true, Delay: o.Grace}}
		}
		if s.keyedView {
			sub.Inputs[0].Keys = topology.KeysRecur
		}
		for _, x := range s.inputs {
			sub.Inputs = append(sub.Inputs, topology.Input{Topic: x.topic, Internal: true})
		}
		for _, x := range s.outputs {
			if x == nil {
				sub.Outputs = append(sub.Outputs, topology.Output{Topic: p.output.Topic})
			} else {
				sub.Outputs = append(sub.Outputs, topology.Output{Topic: x.topic, Internal: true})
			}
		}
		// The topic for late rows comes last, where task.writeLate expects it.
		if t.Watermarks {
			sub.Outputs = append(sub.Outputs, topology.Output{Late: true})
		}
		// The key of a row in a store can be several times as long as the row, so changelogs allow larger records.
		for _, name := range s.stores {
			sub.Stores = append(sub.Stores, topology.StoreSpec{
				Name:    name,
				Configs: map[string]string{"max.message.bytes": "8388608"},
			})
		}
		t.Subtopologies = append(t.Subtopologies, sub)
	}
	return t
}

// recreateInputView returns the advice for a query that reads a view whose topic has got more partitions. Creating only
// that query again would not help: it would find an old row of a key in one partition, and the current row in another.
func recreateInputView(topic string) string {
	return "drop the view " + topic + " and the queries that read it, and create them again"
}

// top returns the step whose rows go to an output of a stage.
func (p *Plan) top(output *exchange) node {
	if output == nil {
		return p.root
	}
	return output.input
}

// collect adds the inputs and stores from n down to the next topics.
func (s *stage) collect(n node) {
	switch n := n.(type) {
	case *exchange:
		s.inputs = append(s.inputs, n)
		return
	case *scan:
		s.topic = n.topic
		s.timed = s.timed || n.time != nil
	case *latest:
		// A stored plan lacks ofView, but every other table has an exchange below this node.
		s.keyedView = s.keyedView || readsTopic(n)
	}
	_, f := n.stored()
	if store, ok := f["store"].(*string); ok && *store != "" {
		s.stores = append(s.stores, *store)
	}
	for _, input := range inputsOf(n) {
		s.collect(*input)
	}
}

// timed reports whether a scan below n has an event time. Otherwise the watermark of n means nothing: it only follows
// the wall clock while the inputs are idle.
func timed(n node) bool {
	return slices.ContainsFunc(nodesOf[*scan](n), func(s *scan) bool { return s.time != nil })
}
