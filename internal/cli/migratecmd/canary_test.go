package migratecmd

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/migrate"
)

func TestCanaryElections(t *testing.T) {
	const kafka = 1
	const ottla = 4
	kafkaFirst := []int32{kafka, ottla}
	ottlaFirst := []int32{ottla, kafka}
	for _, c := range []struct {
		name    string
		role    migrate.Role
		topic   string
		seen    admin.Partition
		movedTo []int32
		elected []int32
	}{
		{
			name: "the broker has seen the promotion", role: migrate.Leader, topic: "orders",
			seen:    admin.Partition{Replicas: ottlaFirst, ISR: kafkaFirst, Leader: kafka},
			movedTo: ottlaFirst, elected: []int32{ottla},
		},
		{
			name: "the broker has not seen the promotion", role: migrate.Leader, topic: "orders",
			seen:    admin.Partition{Replicas: kafkaFirst, ISR: kafkaFirst, Leader: kafka},
			movedTo: ottlaFirst, elected: []int32{ottla},
		},
		{
			name: "the broker has not seen the demotion", role: migrate.Follower, topic: "orders",
			seen:    admin.Partition{Replicas: ottlaFirst, ISR: kafkaFirst, Leader: ottla},
			movedTo: kafkaFirst, elected: []int32{kafka},
		},
		{
			name: "the canary is out of sync", role: migrate.Leader, topic: "orders",
			seen:    admin.Partition{Replicas: ottlaFirst, ISR: []int32{kafka}, Leader: kafka},
			elected: []int32{ottla},
		},
		{
			name: "the canary already leads", role: migrate.Leader, topic: "orders",
			seen: admin.Partition{Replicas: ottlaFirst, ISR: kafkaFirst, Leader: ottla},
		},
		{
			name: "the canary stands in for a failed broker", role: migrate.Leader, topic: "other",
			seen: admin.Partition{Replicas: kafkaFirst, ISR: []int32{ottla}, Leader: ottla},
		},
		{
			name: "the broker has not seen the removal", role: migrate.NoRole, topic: "orders",
			seen:    admin.Partition{Replicas: ottlaFirst, ISR: kafkaFirst, Leader: ottla},
			movedTo: []int32{kafka},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.seen.Topic = c.topic
			state := &admin.Cluster{
				Brokers:    []admin.Broker{{ID: kafka, State: "live"}, {ID: ottla, State: "live"}},
				Partitions: []admin.Partition{c.seen},
			}
			var moves []admin.Move
			if c.movedTo != nil {
				moves = append(moves, admin.Move{Topic: c.topic, To: c.movedTo})
			}
			k := canary{broker: ottla, topics: []string{"orders"}, role: c.role}
			var elected []int32
			for _, election := range k.elections(state, moves) {
				elected = append(elected, election.Candidates...)
			}
			if !slices.Equal(elected, c.elected) {
				t.Errorf("got elections of %v, want %v", elected, c.elected)
			}
		})
	}
}
