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

// RestartWithMaxTaskIdle is Restart with another Config.MaxTaskIdle.
func (d *Driver) RestartWithMaxTaskIdle(ms int64) error {
	d.cfg.MaxTaskIdle = ms
	return d.Restart()
}
