package stale

import "testing"

// Nodes of later releases find the marks in the metadata log only under these names.
func TestFormat1IsKept(t *testing.T) {
	const want = `ottla.stale. {"connector":"shop","namespace":"public","table":"t","cause":"suspended"}`
	mark := Mark{Connector: "shop", Namespace: "public", Table: "t", Cause: Suspended}
	if got := keyPrefix + " " + mark.Stored(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
