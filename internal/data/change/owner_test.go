package change

import (
	"strconv"
	"testing"
)

func sourceAt(server, table string, offset int64) *Source {
	return &Source{Server: server, Schema: "public", Table: table, Offset: offset}
}

func TestClaim(t *testing.T) {
	owner := sourceAt("shop", "a", 10)
	for _, c := range []struct {
		name    string
		earlier []*Source
		code    Code
		event   *Source
		want    Claim
	}{
		{"a repeated insert", nil, Created, owner, Owns},
		{"another table of the snapshot", nil, Snapshotted, sourceAt("shop", "b", 10), Overwrites},
		{"another shard", nil, Snapshotted, sourceAt("branch", "a", 20), Overwrites},
		{"an insert into a later table", nil, Created, sourceAt("shop", "b", 20), Overwrites},
		{"a renamed table", nil, Snapshotted, sourceAt("shop", "b", 20), Succeeds},
		{
			"a table whose predecessor still changes",
			[]*Source{sourceAt("shop", "b", 20), sourceAt("shop", "a", 30)},
			Updated, sourceAt("shop", "b", 40), Overwrites,
		},
	} {
		var w Writers
		w.Add(owner)
		for _, s := range c.earlier {
			w.Add(s)
		}
		if got := w.Claim(owner.TableID(), c.code, c.event); got != c.want {
			t.Errorf("%s: got claim %d, want %d", c.name, got, c.want)
		}
	}
}

func TestTruncationSparesOtherSources(t *testing.T) {
	var w Writers
	first := sourceAt("shop", "a", 1)
	if !w.Add(first) || w.Add(first) || w.Truncation(first.TableID()) != AllRows {
		t.Fatalf("the only source does not own the target: %+v", w)
	}
	if w.Truncation(sourceAt("branch", "a", 1).TableID()) != OwnRows {
		t.Error("a source without rows may empty the target")
	}
	for i := range 2 * maxWriters {
		w.Add(sourceAt("shop", strconv.Itoa(i), 1))
	}
	if len(w.Tables) != maxWriters || w.Truncation(first.TableID()) != OwnRows {
		t.Errorf("got %d writers, and the extent %d", len(w.Tables), w.Truncation(first.TableID()))
	}
}
