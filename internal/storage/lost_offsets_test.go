package storage

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
)

func TestATimestampLookupDoesNotSkipLostOffsets(t *testing.T) {
	v := newVictim(t)
	v.suffer("clean stop", v.change(".log", zeroed)) // offsets 9 to 17, with timestamps 3 to 5
	if at, ok, err := v.l.OffsetForTime(2, 54); err != nil || !ok || at.Offset != 6 {
		t.Errorf("before the lost offsets: %+v, %v, %v", at, ok, err)
	}
	if _, ok, err := v.l.OffsetForTime(4, 9); err != nil || ok {
		t.Errorf("with a limit before the lost offsets: %v, %v", ok, err)
	}
	for _, ts := range []int64{4, 200, 1000} {
		if at, _, err := v.l.OffsetForTime(ts, 54); !errors.Is(err, ErrCorrupt) {
			t.Errorf("timestamp %d: %+v, %v", ts, at, err)
		}
	}
	if at, _, err := v.l.MaxTimestamp(54); !errors.Is(err, ErrCorrupt) {
		t.Errorf("largest timestamp: %+v, %v", at, err)
	}
	if err := v.l.Repair().AcceptLoss(); err != nil || v.l.Repair().Suspect() {
		t.Fatalf("%v, suspect: %v", err, v.l.Repair().Suspect())
	}
	if at, ok, err := v.l.OffsetForTime(4, 54); err != nil || !ok || at.Offset != 18 {
		t.Errorf("after the loss is accepted: %+v, %v, %v", at, ok, err)
	}
}

func TestAReadInAWideGapReportsTheLostOffsetsAfterIt(t *testing.T) {
	r := usingJournal(t, 1, 1<<20)
	l := r.logs[0]
	from := l.EndOffset()
	to := from + 1<<40
	epoch, _ := l.EpochOf(from - 1)
	for b := range slices.Chunk(AppendPlaceholders(nil, from, to, epoch), batch.HeaderSize) {
		l.Append(&Append{Batch: b, Epoch: epoch, SkipOffsets: true})
	}
	r.write("j")
	r.must(l.repair.changeLoss(func(Loss) (Loss, error) {
		return Loss{Holes: []Hole{{From: to - 1, To: to, Epoch: epoch}}}, nil
	}))

	if _, err := l.Read(from+1, l.EndOffset(), 1<<20, true); !errors.Is(err, ErrCorrupt) {
		t.Errorf("up to the end: %v", err)
	}
	if c, err := l.Read(from+1, to-1, 1<<20, true); err != nil || c.Len() != 0 {
		t.Errorf("up to the lost offsets: %d bytes, %v", c.Len(), err)
	}
}
