package repair

import (
	"errors"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
)

func TestCatchingUpRejectsBatchesThatDoNotContinueTheLog(t *testing.T) {
	const epoch = 3
	build := func(e model.Epoch, offsets ...model.Offset) batch.Batch {
		builder := batch.NewCodecs().NewBuilder(batch.Plain(offsets[0], e))
		for _, offset := range offsets {
			builder.AddAt(offset, 1, nil, []byte("value"))
		}
		b, err := builder.Build()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	valid := slices.Concat(build(epoch, 10, 11), build(epoch, 12))
	for name, c := range map[string]struct {
		rest batch.Batch
		gaps bool
		want int // 0 if the batches are rejected
	}{
		"nothing":         {want: 2},
		"partial batch":   {rest: build(epoch, 13)[:batch.HeaderSize], want: 2},
		"removed batch":   {rest: build(epoch, 14)},
		"removed record":  {rest: build(epoch, 13, 15)},
		"kept tombstones": {rest: build(epoch, 14), gaps: true, want: 3},
		"older epoch":     {rest: build(epoch-1, 13)},
		"unknown epoch":   {rest: build(epoch+1, 13)},
	} {
		rule := catchUpRule{minEpoch: epoch, maxEpoch: epoch, gaps: c.gaps}
		count, err := rule.check(slices.Concat(valid, c.rest), 10)
		if count != c.want || errors.Is(err, storage.ErrMisfit) != (c.want == 0) {
			t.Errorf("%s: %d batches and error %v, want %d", name, count, err, c.want)
		}
	}
}

func TestOnlyIncompleteEligibleReplicasAreAwaited(t *testing.T) {
	part := &image.Partition{
		Leader:   model.NoNode,
		Replicas: []model.NodeID{1, 2, 3},
		Dirs:     []model.UUID{model.DirLost, model.DirLost, {}},
		ELR:      []model.NodeID{2, 3},
	}
	if got := AwaitedReplicas(part); !slices.Equal(got, []model.NodeID{2}) {
		t.Errorf("without a leader: %v, want [2]", got)
	}
	part.Leader = 3
	if got := AwaitedReplicas(part); got != nil {
		t.Errorf("with a leader: %v, want none", got)
	}
}
