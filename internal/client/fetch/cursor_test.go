package fetch

import "testing"

// readThrough returns a cursor that started at a position and has read batches that end at others.
func readThrough(start Position, batches ...Position) Cursor {
	c := NewCursor("t", [16]byte{}, 0, start)
	for _, b := range batches {
		c.Advance(b.Offset, b.Epoch)
	}
	return c
}

func TestDivergence(t *testing.T) {
	read := readThrough(At(0), Position{5, 1}, Position{10, 3})
	committed := readThrough(Position{10, 3})
	for name, c := range map[string]struct {
		cursor Cursor
		end    Position // the leader's response for epoch 3
		want   TruncationError
		resume Position
	}{
		"the epoch ends at the position":     {cursor: read, end: Position{10, 3}},
		"the epoch ends later":               {cursor: read, end: Position{12, 3}},
		"the leader knows no epochs":         {cursor: read, end: Position{-1, -1}},
		"a tool committed an empty epoch":    {cursor: committed, end: Position{10, 1}},
		"the epoch ends earlier":             {read, Position{7, 3}, TruncationError{10, 7, true}, Position{7, 3}},
		"an older epoch ends earlier":        {read, Position{4, 1}, TruncationError{10, 4, true}, Position{4, 1}},
		"an older epoch took the offsets":    {read, Position{20, 1}, TruncationError{10, 5, true}, Position{5, 1}},
		"the leader has an epoch in between": {read, Position{8, 2}, TruncationError{10, 5, false}, Position{5, 1}},
		"committed, the epoch ends earlier": {
			committed, Position{7, 3}, TruncationError{10, 7, true}, Position{7, 3},
		},
		"committed, the leader lacks it": {
			committed, Position{7, 1}, TruncationError{10, 7, false}, Position{7, 1},
		},
		"committed, an older epoch is longer": {
			committed, Position{20, 1}, TruncationError{10, 9, false}, Position{9, 1},
		},
	} {
		var got TruncationError
		if truncation := c.cursor.divergence(c.end); truncation != nil {
			got = *truncation
			c.cursor.truncate(got.Divergence, c.end.Epoch)
			if at := c.cursor.Position(); at != c.resume {
				t.Errorf("%s: resumes at %+v, want %+v", name, at, c.resume)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %#v, want %#v", name, got, c.want)
		}
	}
}

func TestPositionAtHasTheEpochOfThePreviousOffset(t *testing.T) {
	c := readThrough(Position{3, 0}, Position{5, 1}, Position{10, 3})
	for offset, want := range map[int64]int32{2: NoEpoch, 3: 0, 4: 1, 5: 1, 6: 3, 10: 3} {
		if got := c.PositionAt(offset).Epoch; got != want {
			t.Errorf("offset %d: got epoch %d, want %d", offset, got, want)
		}
	}
}

func TestCopiesOfACursorAreIndependent(t *testing.T) {
	original := readThrough(At(0), Position{5, 1}, Position{10, 3})
	copied := original
	copied.rewind(5)
	copied.Advance(8, 4)
	if got := original.Position(); got != (Position{10, 3}) {
		t.Errorf("the original moved to %+v", got)
	}
}
