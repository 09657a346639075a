package standby

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/copies"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// historyOf takes pairs of a leader epoch and its first offset.
func historyOf(end model.Offset, pairs ...int) copies.History {
	h := copies.History{End: end}
	for pair := range slices.Chunk(pairs, 2) {
		h.Epochs = append(h.Epochs, copies.EpochStart{Epoch: model.Epoch(pair[0]), Start: model.Offset(pair[1])})
	}
	return h
}

func TestErasureIsTranslatedOnlyForTheSameRecord(t *testing.T) {
	type ranges = []erased.Range
	of := func(epoch model.Epoch, first, end model.Offset) erased.Range {
		return erased.Range{Epoch: epoch, First: first, End: end}
	}
	// The copy has the offsets below 20, of which the source has written those from 10 on in epoch 5.
	whole := historyOf(30, 3, 0, 5, 10)
	truncated := historyOf(30, 3, 0, 5, 10, 6, 15)
	withoutEpoch := historyOf(30, 3, 0, 6, 8)
	for what, c := range map[string]struct {
		source  copies.History
		isFinal bool
		agreed  model.Offset
		erased  erased.Range
		have    ranges
		want    ranges
		left    backlog
	}{
		"across local epochs": {source: whole, erased: of(3, 6, 9), want: ranges{of(0, 6, 7), of(1, 7, 9)}},
		"already applied":     {source: whole, erased: of(3, 6, 7), have: ranges{of(0, 6, 7)}},
		"copied again": {
			source: whole, erased: of(3, 8, 9), have: ranges{of(0, 8, 9)}, want: ranges{of(1, 8, 9)},
		},
		"partly copied":        {source: whole, erased: of(5, 19, 22), want: ranges{of(1, 19, 20)}, left: notCopied},
		"never to be copied":   {source: whole, isFinal: true, erased: of(5, 25, 26)},
		"replaced before":      {source: whole, erased: of(3, 12, 13)},
		"of a later epoch":     {source: whole, erased: of(5, 2, 3)},
		"deleted in a source":  {source: historyOf(30, 5, 12), erased: of(3, 2, 3), want: ranges{of(0, 2, 3)}},
		"lost in the source":   {source: truncated, erased: of(5, 17, 18), want: ranges{of(1, 17, 18)}},
		"written after a loss": {source: truncated, erased: of(6, 17, 18)},
		"before a lost epoch":  {source: withoutEpoch, erased: of(3, 2, 3), left: unchecked},
		"in a stopped copy":    {source: withoutEpoch, isFinal: true, erased: of(3, 2, 3), left: undecided},
		"below a comparison":   {source: withoutEpoch, agreed: 8, erased: of(3, 2, 3), want: ranges{of(0, 2, 3)}},
	} {
		tr := translator{
			local: historyOf(20, 0, 0, 1, 7), source: c.source, end: 20, isFinal: c.isFinal, agreed: c.agreed,
			position: fetch.Position{Offset: 20, Epoch: 5},
		}
		if got, left := tr.translate(c.erased, erased.New(c.have...)); !slices.Equal(got, c.want) || left != c.left {
			t.Errorf("%s: got %v and backlog %d, want %v and %d", what, got, left, c.want, c.left)
		}
	}
}

func TestTheTombstonesOfAnErasureAreTranslatedButNotErased(t *testing.T) {
	tr := translator{
		local: historyOf(20, 1, 0), source: historyOf(30, 5, 0), end: 20,
		position: fetch.Position{Offset: 20, Epoch: 5},
	}
	source := erasure.Partition{
		Ranges:     []erased.Range{erased.Record(5, 2)},
		Tombstones: []erased.Range{erased.Record(5, 19), erased.Record(5, 25)},
	}
	got, left := tr.translatePartition(source, erasure.Partition{})
	if !slices.Equal(got.Ranges, []erased.Range{erased.Record(1, 2)}) || left != notCopied ||
		!slices.Equal(got.Tombstones, []erased.Range{erased.Record(1, 19)}) {
		t.Errorf("got %+v and backlog %d", got, left)
	}
	if again, _ := tr.translatePartition(source, got); len(again.Ranges)+len(again.Tombstones) > 0 {
		t.Errorf("%+v is missing again", again)
	}
}
