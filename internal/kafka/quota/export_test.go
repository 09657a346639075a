package quota

// Live returns the number of entities being measured.
func (m *Meters) Live() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return len(m.live)
}
