package assign

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestSimpleCoversAllPartitionsAndMembersEvenly(t *testing.T) {
	topic := model.UUID{1}
	for partitions := 1; partitions <= 12; partitions++ {
		available := Partitions{}
		for p := range partitions {
			available[topic] = append(available[topic], int32(p))
		}
		var members []Member
		for n := 1; n <= 30; n++ {
			members = append(members, Member{ID: fmt.Sprintf("m%02d", n), Topics: []model.UUID{topic}})
			got := Simple(members, available)
			all := Partitions{}
			least := partitions
			most := 0
			for i, m := range members {
				own := got[m.ID]
				if n <= partitions && i < n-1 && len(own.Without(m.Has)) > 0 {
					t.Errorf("%d partitions: member %d gained partitions when member %d joined", partitions, i, n)
				}
				least = min(least, own.Len())
				most = max(most, own.Len())
				all = all.With(own)
				members[i].Has = own
			}
			if least == 0 || most > least+1 || !all.Equal(available) {
				t.Fatalf("%d partitions, %d members: %v", partitions, n, got)
			}
		}
	}
}
