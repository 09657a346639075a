package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/ptr"
)

// A repeated request that creates something gets the same error whether its first copy or another client has created
// it. The functions in this file take that error, and drop it only if what exists is what was requested.

// ConfirmTopic returns the outcome of a CreateTopics request that has ended with err.
func (c *Client) ConfirmTopic(ctx context.Context, want TopicSpec, err error) error {
	if !c.repeats.Lost(kmsg.CreateTopics) || !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	err = c.comparePartitions(ctx, want, 1)
	if err == nil {
		err = c.compareConfigs(ctx, want)
	}
	if err != nil {
		return fmt.Errorf("the topic already exists, but %w", err)
	}
	return nil
}

// ConfirmPartitions returns the outcome of a CreatePartitions request that has ended with err.
func (c *Client) ConfirmPartitions(ctx context.Context, want TopicSpec, err error) error {
	if !c.repeats.Lost(kmsg.CreatePartitions) || !errors.Is(err, kerr.InvalidPartitions) {
		return err
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	if want.Partitions < 1 { // unlike at a creation, this does not select a default
		return err
	}
	if difference := c.comparePartitions(ctx, want, int(want.Partitions)); difference != nil {
		return fmt.Errorf("%w (%w)", err, difference)
	}
	return nil
}

// comparePartitions waits until the metadata, which lags behind the controller, has at least some partitions.
func (c *Client) comparePartitions(ctx context.Context, want TopicSpec, atLeast int) error {
	have, err := retryWhile(ctx,
		func() (kadm.TopicDetail, error) {
			topics, err := Topics(ctx, c.cl, want.Name)
			return topics[want.Name], cmp.Or(err, topics[want.Name].Err)
		},
		func(have kadm.TopicDetail, err error) bool {
			return isPending(err) || (err == nil && len(have.Partitions) < atLeast)
		})
	if err != nil {
		return fmt.Errorf("it cannot be compared with the request, whose first response was lost: %w", err)
	}
	if n := max(int(want.Partitions), len(want.Assignment)); n > 0 && len(have.Partitions) != n {
		return fmt.Errorf("its partition count is %d instead of %d", len(have.Partitions), n)
	}
	if n := have.Partitions.NumReplicas(); want.ReplicationFactor > 0 && n != int(want.ReplicationFactor) {
		return fmt.Errorf("its replication factor is %d instead of %d", n, want.ReplicationFactor)
	}
	for partition, wanted := range want.Assignment {
		if replicas := have.Partitions[int32(partition)].Replicas; wanted != nil && !slices.Equal(replicas, wanted) {
			return fmt.Errorf("partition %d has the replicas %v instead of %v", partition, replicas, wanted)
		}
	}
	return nil
}

func (c *Client) compareConfigs(ctx context.Context, want TopicSpec) error {
	have, err := retryWhile(ctx,
		func() (ResourceConfigs, error) {
			return ConfigsOf(ctx, Once(c.cl), ConfigQuery{}, TopicResource(want.Name))
		},
		func(_ ResourceConfigs, err error) bool { return isPending(err) })
	if errclass.Denied(err) && len(want.Configs) == 0 { // creating a topic does not require DescribeConfigs
		return nil
	}
	if err != nil {
		return fmt.Errorf("its configs cannot be compared with the request, whose first response was lost: %w", err)
	}
	missing := maps.Clone(want.Configs)
	for _, config := range have.Entries {
		if config.Source != kmsg.ConfigSourceDynamicTopicConfig {
			continue
		}
		if value := want.Configs[config.Name]; value == nil || !sameValue(ptr.Deref(config.Value), *value) {
			return fmt.Errorf("it has %s=%s", config.Name, ptr.Deref(config.Value))
		}
		delete(missing, config.Name)
	}
	if len(missing) > 0 {
		return fmt.Errorf("it does not set %s", slices.Sorted(maps.Keys(missing))[0])
	}
	return nil
}

// sameValue allows for the way in which brokers normalize the numbers, booleans and lists that they describe.
func sameValue(described, requested string) bool {
	normalize := func(text string) string {
		text = strings.ToLower(strings.ReplaceAll(text, " ", ""))
		if number, ok := new(big.Rat).SetString(text); ok {
			return number.String()
		}
		return text
	}
	return normalize(described) == normalize(requested)
}

// isPending is isTransient for a topic that the controller is known to have.
func isPending(err error) bool {
	return isTransient(err) || errors.Is(err, kerr.UnknownTopicOrPartition)
}

// confirmVoter returns the outcome of an AddRaftVoter request that has ended with err. A voter with the same node ID,
// but the directory of a replaced disk, is a duplicate too.
func (c *Client) confirmVoter(ctx context.Context, want QuorumReplica, err error) error {
	if !c.repeats.Lost(kmsg.AddRaftVoter) || !errors.Is(err, kerr.DuplicateVoter) {
		return err
	}
	quorum, readErr := c.DescribeQuorum(ctx)
	if readErr != nil {
		return c.repeats.Explain(kmsg.AddRaftVoter, err, "ottla cluster voter list")
	}
	isWanted := func(r QuorumReplica) bool { return r.ID == want.ID && r.Directory == want.Directory }
	if !slices.ContainsFunc(quorum.Voters(), isWanted) {
		return err
	}
	return nil
}
