package acl

// Len counts the bindings.
func (a *Authorizer) Len() int {
	n := 0
	for _, x := range a.indexes {
		if x != nil {
			n += x.n
		}
	}
	return n
}
