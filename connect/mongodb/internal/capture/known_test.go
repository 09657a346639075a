package capture

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

func TestKnownCollectionsAreStoredWithinABound(t *testing.T) {
	var k knownCollections
	isCaptured := func(name reader.Namespace) bool { return name.Database == "d" }
	if err := k.restore(`{"names":["d.a.b","d.dropped","excluded.c"]}`, isCaptured); err != nil {
		t.Fatal(err)
	}
	k.remove(reader.Namespace{Database: "d", Collection: "dropped"})
	if got, want := k.stored(), `{"names":["d.a.b"]}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	for i := range maxKnownBytes {
		k.add(reader.Namespace{Database: "d", Collection: fmt.Sprint("collection", i)})
	}
	for _, text := range []string{k.stored(), ""} { // the second is from an earlier release
		var restored knownCollections
		if err := restored.restore(text, isCaptured); err != nil || !restored.partial || len(text) > 2*maxKnownBytes {
			t.Errorf("%d bytes give the error %v, and partial is %t", len(text), err, restored.partial)
		}
	}
}
