package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/balance"
)

// SetThrottle limits the plan's moves, also those that are running, to rate bytes per second and broker. It
// sets the same configs as kafka-reassign-partitions.sh. Call it before StartReassignment, and call
// RemoveThrottle in the end, also after an error.
func (c *Client) SetThrottle(ctx context.Context, s *Cluster, plan *Reassignment, rate int64) error {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	lists, rates, err := s.throttlesOf(plan)
	if err != nil {
		return err
	}
	values, err := c.extendLists(ctx, lists)
	if err != nil {
		return fmt.Errorf("reading the topics' throttles: %w", err)
	}
	for _, t := range rates {
		values[t] = new(strconv.FormatInt(rate, 10))
	}
	plan.intent.Throttles = slices.Collect(maps.Keys(values))
	if err := c.alterThrottles(ctx, values); err != nil {
		return fmt.Errorf("setting the throttle: %w", err)
	}
	return nil
}

// throttlesOf returns the entries for the topics' lists of throttled replicas, and the brokers' rates to set.
// Any current replica may become the leader during the move, so all are throttled as leaders.
func (s *Cluster) throttlesOf(
	plan *Reassignment,
) (lists map[balance.Throttle][]string, rates []balance.Throttle, err error) {
	lists = map[balance.Throttle][]string{}
	live := s.LiveBrokers()
	add := func(p *Partition, id int32, listKey, rateKey string) {
		list := balance.Throttle{Resource: p.Topic, Key: listKey}
		lists[list] = append(lists[list], fmt.Sprintf("%d:%d", p.Partition, id))
		if slices.Contains(live, id) { // only a broker itself can change its configs
			rates = append(rates, balance.Throttle{Resource: fmt.Sprint(id), Key: rateKey})
		}
	}
	for i := range s.Partitions {
		p := &s.Partitions[i]
		for _, to := range plan.want[p.TopicPartition] {
			if slices.Contains(p.Replicas, to) {
				continue
			}
			if !slices.Contains(live, to) {
				return nil, nil, fmt.Errorf("broker %d is fenced, so its throttle cannot be set; start it first", to)
			}
			add(p, to, balance.FollowerReplicasKey, balance.FollowerRateKey)
			for _, from := range p.Replicas {
				add(p, from, balance.LeaderReplicasKey, balance.LeaderRateKey)
			}
		}
	}
	for _, id := range plan.dirBrokers() {
		rates = append(rates, balance.Throttle{Resource: fmt.Sprint(id), Key: balance.DirRateKey})
	}
	return lists, rates, nil
}

// extendLists returns the new values of lists of throttled replicas. It keeps the entries of other moves,
// and leaves out a list that is "*", which must also outlast this move.
func (c *Client) extendLists(
	ctx context.Context, lists map[balance.Throttle][]string,
) (map[balance.Throttle]*string, error) {
	var topics []string
	for t := range lists {
		if t.Key == balance.LeaderReplicasKey {
			topics = append(topics, t.Resource)
		}
	}
	described, err := Configs(ctx, c.cl, ConfigQuery{}, Resources(kmsg.ConfigResourceTypeTopic, topics)...)
	if err != nil {
		return nil, err
	}
	values := map[balance.Throttle]*string{}
	for _, topic := range described {
		if topic.Err != nil {
			return nil, TopicError(topic.Name, topic.Err)
		}
		for key, value := range topic.Values() {
			t := balance.Throttle{Resource: topic.Name, Key: key}
			entries := strings.Fields(strings.ReplaceAll(value, ",", " "))
			if lists[t] == nil || slices.Contains(entries, "*") {
				continue
			}
			entries = append(entries, lists[t]...)
			slices.Sort(entries)
			values[t] = new(strings.Join(slices.Compact(entries), ","))
		}
	}
	return values, nil
}

// alterThrottles sets configs, and deletes those whose value is nil.
func (c *Client) alterThrottles(ctx context.Context, values map[balance.Throttle]*string) error {
	changes := ConfigChanges{}
	for t, value := range values {
		res, _ := t.ConfigResource()
		changes.Set(Resource{kmsg.ConfigResourceType(res.Type), res.Name}, t.Key, value)
	}
	results, err := AlterConfigs(ctx, c.cl, AlterOptions{}, changes)
	if err != nil {
		return err
	}
	for r, err := range results {
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) { // a deleted topic needs no throttle
			return fmt.Errorf("%s %s: %w", strings.ToLower(r.Type.String()), r.Name, err)
		}
	}
	return nil
}

// RemoveThrottle removes the configs of SetThrottle, unless moves are still running, which all share the
// brokers' rates. Ottla's controller then removes them later. The error reports a throttle that stays.
func (c *Client) RemoveThrottle(ctx context.Context, plan *Reassignment) error {
	if len(plan.intent.Throttles) == 0 {
		return nil
	}
	ctx, cancel := c.Step(ctx)
	defer cancel()
	err := c.checkNoMoves(ctx, plan)
	if err == nil {
		values := map[balance.Throttle]*string{}
		for _, t := range plan.intent.Throttles {
			values[t] = nil
		}
		err = c.alterThrottles(ctx, values)
	}
	if err == nil || plan.understood {
		return nil
	}
	return fmt.Errorf("the throttle was not removed: %w; after the moves, delete %s from the topics and brokers, "+
		"or run kafka-reassign-partitions.sh --verify", err, plan.throttleKeys())
}

func (plan *Reassignment) throttleKeys() string {
	var keys []string
	for _, t := range plan.intent.Throttles {
		keys = append(keys, t.Key)
	}
	slices.Sort(keys)
	return strings.Join(slices.Compact(keys), ", ")
}

// checkNoMoves returns an error if a move may be running that needs the plan's throttle.
func (c *Client) checkNoMoves(ctx context.Context, plan *Reassignment) error {
	moves, err := listReassignments(ctx, Retrying(c.cl))
	if err != nil {
		return err
	}
	// A broker lists a move between log directories only once it has started to copy.
	running := len(moves) > 0 || plan.movingDirs
	all, err := c.logDirs(ctx, plan.dirBrokers())
	for _, dirs := range all {
		dirs.EachPartition(func(p kadm.DescribedLogDirPartition) { running = running || p.IsFuture })
	}
	if running {
		return errors.New("replicas are still moving")
	}
	return err
}
