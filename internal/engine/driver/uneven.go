package driver

// CommitSome calls runs once for each task, lets the task process its input only if the result is true, and then
// commits once.
//
// Commit runs all tasks in lockstep, which hides bugs that need one task to lag, such as a retraction that arrives
// several commits after its replacement. With a random runs function, tasks fall behind each other as they do on
// separate instances.
func (d *Driver) CommitSome(runs func() bool) error {
	for _, t := range d.tasks {
		if d.err == nil && runs() {
			d.err = d.process(t)
		}
	}
	if d.err == nil {
		_, d.err = d.commit()
	}
	return d.err
}

// SetOrdering changes Config.Unordered, as when an instance of release 1.0.0 joins or leaves the group.
func (d *Driver) SetOrdering(on bool) {
	d.cfg.Unordered = !on
	for _, t := range d.tasks {
		t.SetOrdering(on)
	}
}
