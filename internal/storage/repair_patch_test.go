package storage

import (
	"errors"
	"testing"
)

func TestAPatchDoesNotHideATruncatedSegment(t *testing.T) {
	v := newVictim(t)
	v.suffer("running", v.change("last.log", flipAt(66)))
	v.change(".log", firstBatch)()
	p := v.l.Repair().NewPatch()
	h := v.l.Loss().Holes[0]
	defer p.Close()
	if err := p.Add(h, v.batches[h.From]); err != nil {
		t.Fatal(err)
	}
	if err := p.Apply(v.options(), func(l *Log) { v.l = l }); !errors.Is(err, ErrCorrupt) || !v.l.Repair().Suspect() {
		t.Fatalf("the patch returned %v, and the loss is %+v", err, v.l.Loss())
	}
	v.suffer("running", func() {})
	if lost := v.lost(); len(lost) != 9 {
		t.Fatalf("offsets %v are lost, want the corrupt one and 8 truncated ones", lost)
	}
	v.patch(9)
	v.whole()
}
