package storage

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

func TestFirstDifferenceOfSkips(t *testing.T) {
	const start = 10
	const end = 100
	middle := Skip{From: 40, To: 50}
	for name, c := range map[string]struct {
		a, b []Skip
		want model.Offset
	}{
		"the same":               {a: []Skip{middle}, b: []Skip{middle}, want: end},
		"only one has it":        {a: []Skip{middle}, want: 40},
		"two losses of a range":  {a: []Skip{middle}, b: []Skip{{From: 40, To: 50, Node: 2}}, want: 40},
		"a later loss lies low":  {a: []Skip{middle, {From: 20, To: 21}}, want: 20},
		"across the log's start": {a: []Skip{{From: 5, To: 11}}, want: start},
		"outside the log":        {a: []Skip{{To: start}}, b: []Skip{{From: end, To: 200}}, want: end},
	} {
		for _, pair := range [][2][]Skip{{c.a, c.b}, {c.b, c.a}} {
			if got, differs := FirstDifference(pair[0], pair[1], start, end); got != c.want || differs != (got < end) {
				t.Errorf("%s: got %d, %t; want %d", name, got, differs, c.want)
			}
		}
	}
}

func TestSkipsOutliveTheLogThatAddedThem(t *testing.T) {
	want := []Skip{{From: 3, To: 5, Node: 1, Epoch: 2}}
	v := newVictim(t)
	if err := v.l.Repair().AddSkip(want[0]); err != nil {
		t.Fatal(err)
	}
	if text := readFile(t, v.mem, v.l.dir+"/"+format.SkippedName); string(text[:10]) != "0\n3 5 1 2\n" {
		t.Errorf("the file has %q", text)
	}
	v.suffer("crash", func() {})
	v.suffer("running", v.remove(""))
	v.suffer("clean stop", func() {})
	if got := v.l.Repair().Skips(); !slices.Equal(got, want) {
		t.Fatalf("the skips are %v, want %v", got, want)
	}

	v.suffer("clean stop", v.change(format.SkippedName, flipAt(3)))
	if from, differs := FirstDifference(v.l.Repair().Skips(), want, 0, v.l.EndOffset()); !differs || from != 0 {
		t.Errorf("a corrupt list became %v, want one that differs everywhere", v.l.Repair().Skips())
	}
}

func TestSkipsOfAFormerLeaderAreRejected(t *testing.T) {
	v := newVictim(t)
	if err := v.l.SetFollowerEpoch(9); err != nil {
		t.Fatal(err)
	}
	if err := v.l.Repair().AdoptSkips(8, []Skip{{To: 1}}); !errors.Is(err, ErrFenced) {
		t.Errorf("got %v, want ErrFenced", err)
	}
}
