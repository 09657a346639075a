package broker

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/image"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/storage"
)

func TestCatchingUpStopsAtABatchThatDoesNotContinueTheLog(t *testing.T) {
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
	for name, rest := range map[string]batch.Batch{
		"nothing":        nil,
		"partial batch":  build(epoch, 13)[:batch.HeaderSize],
		"removed batch":  build(epoch, 14),
		"removed record": build(epoch, 13, 15),
		"empty batch":    storage.Placeholder(13, 14, epoch),
		"older epoch":    build(epoch-1, 13),
	} {
		if size, count := continuation(slices.Concat(valid, rest), 10, epoch); size != len(valid) || count != 2 {
			t.Errorf("%s: %d batches of %d bytes, want 2 of %d", name, count, size, len(valid))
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
	if got := awaitedReplicas(part); !slices.Equal(got, []model.NodeID{2}) {
		t.Errorf("without a leader: %v, want [2]", got)
	}
	part.Leader = 3
	if got := awaitedReplicas(part); got != nil {
		t.Errorf("with a leader: %v, want none", got)
	}
}
