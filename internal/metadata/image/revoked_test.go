package image

import (
	"maps"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/record"
)

func TestADeltaNamesTheRevokedUsers(t *testing.T) {
	set := func(name string, mechanism int8, salt string) record.Metadata {
		return &record.UserScramCredentialRecord{Name: name, Mechanism: mechanism, Salt: []byte(salt)}
	}
	remove := func(name string, mechanism int8) record.Metadata {
		return &record.RemoveUserScramCredentialRecord{Name: name, Mechanism: mechanism}
	}
	img := Empty()
	apply := func(recs ...record.Metadata) (d *Delta) {
		var err error
		if img, d, err = img.Apply(img.Offset()+1, 1, recs); err != nil {
			t.Fatal(err)
		}
		return d
	}
	want := func(what string, d *Delta, users ...string) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(d.RevokedUsers)); !slices.Equal(got, users) {
			t.Errorf("%s revokes %q, want %q", what, got, users)
		}
	}
	apply(set("both", 1, "a"), set("both", 2, "a"), set("changed", 1, "a"), set("gone", 2, "a"), set("again", 1, "a"))
	first := img
	d := apply(remove("both", 1), set("changed", 1, "b"))
	d = d.Merge(apply(remove("gone", 2), remove("again", 1))).Merge(apply(set("again", 1, "b")))
	want("the merged delta", d, "again", "gone")
	want("a snapshot", Diff(first, img), "again", "changed", "gone")
}
