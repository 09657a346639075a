package task

import (
	"fmt"
	"sync/atomic"

	"ottla.dev/ottla/internal/engine/topology"
)

// taskContext implements topology.Context, through which the application's operators (the front end) emit records and
// reach their stores. It is the Task under another type, so that operators cannot call the methods that drive the task,
// such as Step and Prepare.
//
// A task with no changes skips its commit. So a method that emits a record or changes saved state sets changed: a
// record that a timer emits must be committed even if no input offset has moved.
type taskContext Task

func (c *taskContext) Partition() int32            { return c.cfg.Partition }
func (c *taskContext) InputTopic(input int) string { return c.inputs[input].topic.Name }
func (c *taskContext) Now() int64                  { return c.now }
func (c *taskContext) Saved() []byte               { return c.state.saved }
func (c *taskContext) CacheBytes() int64           { return c.cfg.CacheBytes() }
func (c *taskContext) Interrupt() *atomic.Bool     { return c.cfg.Interrupt }
func (c *taskContext) Wake()                       { c.cfg.Wake() }
func (c *taskContext) Report(err error)            { c.cfg.Report(err) }
func (c *taskContext) Ignored()                    { c.counts.Ignored++ }
func (c *taskContext) Unprovoked()                 { c.unprovoked = true }

func (c *taskContext) Plausible(time int64) bool { return c.cfg.TrustFuture || time-maxAhead <= c.now }

func (c *taskContext) Store(name string) topology.Store {
	for _, stores := range [][]*Store{c.stores, c.globals} {
		for _, s := range stores {
			if s.spec.Name == name {
				return s
			}
		}
	}
	return nil
}

func (c *taskContext) Emit(output int, r *topology.Record) error { return c.EmitBy(output, r, r.Key) }

func (c *taskContext) EmitBy(output int, r *topology.Record, partitionKey []byte) error {
	return c.emit(output, r, c.partitionOf(partitionKey, c.outputs[output].partitions), nil)
}

func (c *taskContext) EmitFor(output int, r *topology.Record, partitionKey []byte, origin topology.Origin) error {
	return c.emit(output, r, c.partitionOf(partitionKey, c.outputs[output].partitions), &origin)
}

func (c *taskContext) EmitNamed(name string, r *topology.Record, partitionKey []byte, origin topology.Origin) error {
	topic, partitions, err := c.lookUp(name)
	if err != nil {
		return err
	}
	c.changed = true
	return c.cfg.Sink.WriteFor(topic, c.partitionOf(partitionKey, partitions), r, Origin{(*Task)(c), origin})
}

func (c *taskContext) CheckTopic(name string) error {
	_, _, err := c.lookUp(name)
	return err
}

func (c *taskContext) lookUp(name string) (topic int, partitions int32, err error) {
	if err := c.cfg.Layout.CheckOutput(name); err != nil {
		return 0, 0, err
	}
	if topic := c.cfg.Layout.Index(name); topic >= 0 {
		return topic, c.cfg.Layout.Topics[topic].Partitions, nil
	}
	return c.cfg.Sink.Lookup(name)
}

func (c *taskContext) EmitTo(output int, r *topology.Record, partition int32) error {
	out := &c.outputs[output]
	if partition < topology.AllPartitions || partition >= out.partitions {
		return fmt.Errorf("topic %q has no partition %d", c.cfg.Layout.Topics[out.topic].Name, partition)
	}
	if partition != topology.AllPartitions {
		return c.emit(output, r, partition, nil)
	}
	for p := range out.partitions {
		if err := c.emit(output, r, p, nil); err != nil {
			return err
		}
	}
	return nil
}

func (c *taskContext) partitionOf(key []byte, n int32) int32 {
	if key == nil || n == 1 {
		return c.cfg.Partition % n
	}
	return topology.PartitionOf(key, n)
}

// emit writes a record to one partition. origin may be nil.
func (c *taskContext) emit(output int, r *topology.Record, partition int32, origin *topology.Origin) error {
	out := &c.outputs[output]
	if r.Time < 0 {
		return fmt.Errorf("negative timestamp %d in a record for topic %q", r.Time, c.cfg.Layout.Topics[out.topic].Name)
	}
	// Operators pass headers through, so a user's record could look like a watermark record and close windows
	// downstream. In a repartition topic, such a record loses its header.
	if out.writer >= 0 && IsMark(r) {
		r = &topology.Record{Value: r.Value, Time: r.Time}
	}
	if out.stamper != nil {
		r = (*Task)(c).stamp(out.stamper, r, partition)
	}
	c.changed = true
	if origin != nil {
		return c.cfg.Sink.WriteFor(out.topic, partition, r, Origin{(*Task)(c), *origin})
	}
	return c.cfg.Sink.Write(out.topic, partition, r)
}

func (c *taskContext) Advance(output int, watermark int64) {
	c.outputs[output].watermark = max(c.outputs[output].watermark, watermark)
}

func (c *taskContext) Observe(input int, time int64) {
	c.inputs[input].highest = max(c.inputs[input].highest, (*Task)(c).capAtNow(time))
}

func (c *taskContext) Save(state []byte) error {
	if len(state) > topology.MaxSaved {
		return fmt.Errorf("the saved state of a task has %d bytes; the limit is %d", len(state), topology.MaxSaved)
	}
	// Operators save their state before every commit. Unchanged state must not make an idle task commit.
	if string(state) != string(c.state.saved) {
		c.state.saved = append([]byte(nil), state...)
		c.changed = true
	}
	return nil
}

func (c *taskContext) Late(n int64) {
	c.state.late += n
	c.counts.Late += n
	c.changed = c.changed || n != 0
}

func (c *taskContext) Corrected(n int64) {
	c.state.corrected += n
	c.changed = c.changed || n != 0
}

func (c *taskContext) Bad(cause error) {
	c.state.bad++
	c.counts.Bad++
	c.lastBad = cause
	c.changed = true
}
