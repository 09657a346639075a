package replica

import (
	"runtime"
	"testing"
)

type keyOnly struct {
	Replica
}

func (r *keyOnly) Key() Key { return KeyOf(r) }

func TestAStateLivesAsLongAsItsReplica(t *testing.T) {
	var table Table[int]
	kept := new(keyOnly)
	if table.Find(kept) != nil {
		t.Fatal("an empty table has a state")
	}
	*table.Of(kept) = 7

	const rounds = 10
	const perRound = 100
	for range rounds {
		for range perRound {
			table.Of(new(keyOnly))
		}
		runtime.GC()
	}
	if state := table.Find(kept); state == nil || *state != 7 {
		t.Errorf("the state of a replica in use is %v, want 7", state)
	}
	if table.Find(new(keyOnly)) != nil {
		t.Error("a new replica has the state of another")
	}
	if n := len(table.states); n > 3*perRound {
		t.Errorf("the table has %d states, although all but one replica are gone", n)
	}
}
