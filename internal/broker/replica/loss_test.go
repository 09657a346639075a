package replica

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

type onNode1 struct{ Replica }

func (onNode1) Self() model.NodeID { return 1 }

func TestAnAddedReplicaThatHasCaughtUpCanRepairTheOriginalOne(t *testing.T) {
	type ids = []model.NodeID
	for _, c := range []struct {
		isr, elr ids
		sole     bool
	}{
		{isr: ids{1}, sole: true},
		{isr: ids{1, 2}},
		{isr: ids{2}},
		{elr: ids{1, 2}},
	} {
		part := &image.Partition{Replicas: ids{1, 2, 3}, Adding: ids{2, 3}, ISR: c.isr, ELR: c.elr}
		if got := Sole(onNode1{}, part); got != c.sole {
			t.Errorf("ISR %v, ELR %v: sole is %v, want %v", c.isr, c.elr, got, c.sole)
		}
	}
}
