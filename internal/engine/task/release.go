package task

// ReleaseBuffers frees the memory that the stores keep for their next writes.
func (t *Task) ReleaseBuffers() {
	for _, s := range t.stores {
		if !s.Dirty() {
			s.writes = nil
			s.arena = arena{}
		}
	}
}
