package migratecmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/text/human"
)

const canaryLong = `Tries Ottla in a Kafka cluster with one additional broker, which you have started with a new
node.id, empty directories and process.roles=broker. Each run gives it the next role:

  follower     it gets an additional replica of each partition of the topics
  leader       it leads those partitions
  coordinator  it also leads partition 0 of __consumer_offsets and __transaction_state, and so
               coordinates the groups and transactions that belong there

--role none removes all its replicas, which restores the original assignment. Kafka may have placed
new topics on it in the meantime; those then have one replica fewer.`

// canary holds the arguments of `ottla migrate canary`.
type canary struct {
	broker  int32
	topics  []string
	role    migrate.Role // "" means the next one
	execute bool
}

func newMigrateCanary(h command.Host, c *command.Cluster) *cobra.Command {
	var k canary
	var role string
	cmd := &cobra.Command{
		Use:   "canary BROKER [TOPIC…]",
		Short: "Try Ottla with one additional broker",
		Long:  canaryLong,
		Example: `  ottla migrate canary 4 orders --execute
  ottla migrate canary 4 --role none --execute`,
		Args: command.Arguments(1, -1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if k.broker, err = command.ParseNodeID(args[0]); err != nil {
				return err
			}
			if role != "" {
				if k.role, err = migrate.ParseRole(role); err != nil {
					return command.UsageError(err)
				}
			}
			k.topics = args[1:]
			if (len(k.topics) == 0) != (k.role == migrate.NoRole) {
				return command.UsageErrorf("name the topics of the canary, or use --role none without topics")
			}
			return c.WithState(cmd.Context(), func(ctx context.Context, a *admin.Client, s *admin.Cluster) error {
				return k.run(ctx, h, a, s)
			})
		},
	}
	cmd.Flags().StringVar(&role, "role", "", "follower, leader, coordinator or none (default: the next `role`)")
	command.ExecuteFlag(cmd, &k.execute)
	return cmd
}

func (k *canary) run(ctx context.Context, h command.Host, a *admin.Client, s *admin.Cluster) error {
	// A canary that has failed must still be removable.
	program := a.BrokerPrograms(ctx, []int32{k.broker})[k.broker]
	if program == migrate.Kafka || program == migrate.Silent && k.role != migrate.NoRole {
		return fmt.Errorf("broker %d is not a running Ottla broker", k.broker)
	}
	plan, err := k.plan(s)
	if err != nil {
		return err
	}
	for _, move := range plan.Moves {
		fmt.Fprintf(h.Out, "%s-%d: replicas %s, then %s\n",
			move.Topic, move.Partition, human.IDs(move.From), human.IDs(move.To))
	}
	if !k.execute {
		fmt.Fprintf(h.Out, "broker %d would have the role %s\n", k.broker, k.role)
		h.PrintDryRun()
		return nil
	}
	if len(plan.Moves) > 0 {
		if err := a.StartReassignment(ctx, plan); err != nil {
			return err
		}
	}
	progress := partitionMoves(h)
	if err := a.AwaitReassignment(ctx, plan, progress); err != nil {
		return err
	}
	if err := k.elect(ctx, a, plan.Moves); err != nil {
		return err
	}
	fmt.Fprintf(h.Out, "broker %d has the role %s\n", k.broker, k.role)
	return nil
}

// partitionMoves returns a function that prints the progress of a reassignment when it changes.
func partitionMoves(h command.Host) func(admin.Progress) {
	var last admin.Progress
	return func(p admin.Progress) {
		if p != last && p.Done < p.Total {
			fmt.Fprintf(h.Err, "reassigned %d of %d partitions\n", p.Done, p.Total)
		}
		last = p
	}
}

func (k *canary) plan(s *admin.Cluster) (*admin.Reassignment, error) {
	var all []migrate.Placement
	for _, p := range s.Partitions {
		all = append(all, migrate.Placement{Topic: p.Topic, Partition: p.Partition, Replicas: p.Replicas})
		if p.Reassigning() && !slices.Equal(slices.Concat(p.Adding, p.Removing), []int32{k.broker}) {
			return nil, fmt.Errorf("%s is being reassigned; wait until that has completed", p.TopicPartition)
		}
		if k.role == migrate.NoRole {
			all[len(all)-1].Replicas = slices.Concat(p.Replicas, p.Adding)
		}
	}
	if k.role == "" {
		k.role = migrate.NextRole(all, k.broker, k.topics)
	}
	changed, err := migrate.PlanCanary(all, k.broker, k.topics, k.role)
	if err != nil {
		return nil, err
	}
	targets := make(map[model.TopicPartition][]int32)
	for _, p := range changed {
		targets[model.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p.Replicas
	}
	return s.PlanTargets(targets, false)
}

// elect gives the canary the leaderships that it should have, and takes away the others.
func (k *canary) elect(ctx context.Context, a *admin.Client, moves []admin.Move) error {
	s, err := a.DescribeCluster(ctx)
	if err != nil {
		return err
	}
	return a.Elect(ctx, k.elections(s, moves), false)
}

// elections returns the elections that remain after the moves have completed. s may come from a broker
// that has not seen them yet. An election that the role needs is requested even if it seems impossible,
// so that the controller either holds it or reports why it cannot.
func (k *canary) elections(s *admin.Cluster, moves []admin.Move) (plan []admin.Election) {
	if k.role == migrate.NoRole { // a broker without replicas leads nothing
		return nil
	}
	targets := make(map[model.TopicPartition][]int32)
	for _, move := range moves {
		targets[model.TopicPartition{Topic: move.Topic, Partition: move.Partition}] = move.To
	}
	for _, p := range s.Partitions {
		replicas, moved := targets[p.TopicPartition]
		if !moved {
			replicas = p.Replicas
		}
		preferred := replicas[0]
		leads := p.Leader == k.broker
		shouldLead := preferred == k.broker
		needed := moved || slices.Contains(k.topics, p.Topic) || shouldLead
		if leads != shouldLead && (needed || slices.Contains(p.ISR, preferred)) {
			plan = append(plan, admin.Election{
				Topic: p.Topic, Partition: p.Partition, Leader: p.Leader, Candidates: []int32{preferred},
			})
		}
	}
	return plan
}
