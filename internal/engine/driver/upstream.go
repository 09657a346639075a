package driver

import (
	"errors"

	"ottla.dev/ottla/internal/engine/task"
)

// This file lets a task go on that waits for something other than records: for its upstream tasks, or for its own work
// in the background.

// run processes what a task has, until it needs further records or a commit of another task.
func (d *Driver) run(t *running) error {
	for probed := false; ; {
		more, err := t.Step(d.now)
		switch {
		case err != nil:
			return d.narrow(t, err)
		case more:
		case t.Busy():
			if d.cfg.Await == nil {
				return errors.New("a task works in the background, but the driver has no Config.Await")
			}
			if err := d.cfg.Await(); err != nil {
				return err
			}
		case probed || t.KnownEnds() == nil:
			return nil
		default:
			probed = true
			clearances, err := t.upstream.Probe((*offsets)(d), map[int32][]int64{t.partition: t.KnownEnds()})
			if err != nil {
				return err
			}
			t.Clear(clearances[t.partition])
		}
	}
}

// errSearch makes the driver abort its transaction and go on; see task.Search.
var errSearch = errors.New("a task searches for the record that has caused a fault")

func (d *Driver) narrow(t *running, err error) error {
	if t.Narrow(err) {
		return errSearch
	}
	return err
}

// offsets is the Driver as a task.Offsets.
type offsets Driver

func (o *offsets) Ends(topic int) (ends []int64, _ error) {
	for _, log := range o.topics[topic].partitions {
		ends = append(ends, int64(len(log)))
	}
	return ends, nil
}

func (o *offsets) Committed(topic int) ([]task.Position, error) {
	positions := make([]task.Position, len(o.topics[topic].partitions))
	for _, t := range o.tasks {
		for i, input := range o.layout.Subs[t.sub].Inputs {
			if input == topic && int(t.partition) < len(positions) {
				positions[t.partition] = t.positions[i]
			}
		}
	}
	return positions, nil
}
