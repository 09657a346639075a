package health

import (
	"testing"

	"ottla.dev/ottla/internal/client/admin"
)

func TestOnlyControllerOfSeveralBrokersIsReported(t *testing.T) {
	for _, c := range []struct{ voters, brokers, want int }{{1, 1, 0}, {1, 2, 1}, {3, 3, 0}, {0, 3, 0}} {
		s := &admin.Cluster{Voters: make([]admin.Voter, c.voters), Brokers: make([]admin.Broker, c.brokers)}
		if found := singleController(s); len(found) != c.want {
			t.Errorf("%d voters and %d brokers: %v", c.voters, c.brokers, found)
		}
	}
}
