package producerepoch

import "testing"

func TestNextAndPrevious(t *testing.T) {
	for epoch, want := range map[int16]struct{ next, previous int16 }{
		0:     {1, 32766},
		5:     {6, 4},
		32765: {32766, 32764},
		32766: {32767, 32765},
		32767: {32767, 32766},
	} {
		if next, previous := Next(epoch), Previous(epoch); next != want.next || previous != want.previous {
			t.Errorf("epoch %d: got next %d and previous %d, want %+v", epoch, next, previous, want)
		}
	}
}
