package task

// ReleaseBuffers frees the buffers in which the task's stores collect uncommitted writes. A store normally keeps them
// from one commit to the next, to save allocations. With hundreds of tasks in a process these idle buffers would exceed
// the memory budget, so the runtime then calls ReleaseBuffers after each commit.
func (t *Task) ReleaseBuffers() {
	for _, s := range t.stores {
		// The buffers of a dirty store still hold writes.
		if !s.Dirty() {
			s.writes = nil
			s.arena = arena{}
		}
	}
}
