package driver

// CommitSome lets only the tasks process for which runs returns true, and commits once. So tasks can fall behind each
// other, as they do on several instances.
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
