package mirror

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/text/human"
)

// sourceTasks finds the topics to mirror, creates their remote topics and partitions, and deals the
// partitions out to the tasks.
func sourceTasks(ctx context.Context, env connect.Env, maxTasks int) ([]map[string]string, error) {
	if !env.Config.Bool("enabled") {
		return nil, nil
	}
	f := newFlow(env)
	defer f.close()
	if err := f.requireClusters(ctx); err != nil {
		return nil, err
	}
	location := f.Config.String("offset-syncs.topic.location")
	if f.Config.Bool("emit.offset-syncs.enabled") {
		err := f.createInternalTopic(ctx, location, f.syncsTopic(location), "offset-syncs.topic.replication.factor")
		if err != nil {
			return nil, err
		}
	}
	wanted, err := f.findTopics(ctx)
	if err != nil {
		return nil, err
	}
	ready, problems, err := f.prepareTopics(ctx, wanted)
	if err != nil {
		return nil, err
	}
	if f.Config.Original()["transforms"] != "" {
		ready = wanted // the records may go to other topics
	}
	hasData := func(topic string) bool { return !strings.HasSuffix(topic, heartbeatsTopic) }
	if len(problems) > 0 && !slices.ContainsFunc(slices.Collect(maps.Keys(ready)), hasData) {
		return nil, errors.New(slices.Min(problems))
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(wanted)), filter(f.Config, "topics")) {
		problems = append(problems, fmt.Sprintf(
			"no topic of %s matches topics=%s: check topics, topics.exclude and the DESCRIBE permission",
			f.cluster(source), f.Config.String("topics")))
	}
	f.warn("topics", problems...)
	f.report(connect.Progress{Activity: "mirroring " + human.Count(int64(len(ready)), "topic", "topics")})
	return assign(ready, maxTasks), nil
}

// assign deals the partitions of each topic out in turn, from a task that the topic's name decides.
// A new topic or partition therefore moves no other.
func assign(topics map[string]int32, maxTasks int) (tasks []map[string]string) {
	assigned := make([][]string, maxTasks)
	used := 0
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		for n := range topics[topic] {
			i := (share(topic, maxTasks) + int(n)) % maxTasks
			assigned[i] = append(assigned[i], topicPartition{Topic: topic, Partition: n}.String())
			used = max(used, i+1)
		}
	}
	assigned = assigned[:used]
	for i, list := range assigned {
		tasks = append(tasks, map[string]string{taskPartitions: strings.Join(list, ","), taskIndex: strconv.Itoa(i)})
	}
	return tasks
}

// share returns which of n tasks a name belongs to.
func share(name string, n int) int { return int(crc32.ChecksumIEEE([]byte(name)) % uint32(n)) }

// assignedPartitions returns the partitions of a source task, which may have none.
func assignedPartitions(cfg connect.Config) (all []topicPartition, _ error) {
	for text := range strings.FieldsFuncSeq(cfg.Original()[taskPartitions], func(c rune) bool { return c == ',' }) {
		i := strings.LastIndexByte(text, '-')
		n, err := strconv.ParseUint(text[i+1:], 10, 31)
		if i <= 0 || err != nil {
			return nil, fmt.Errorf("invalid partition %q in the task's %s: restart the connector", text, taskPartitions)
		}
		all = append(all, topicPartition{Topic: text[:i], Partition: int32(n)})
	}
	return all, nil
}

// findTopics returns the source topics to mirror, with the number of their partitions.
func (f *flow) findTopics(ctx context.Context) (map[string]int32, error) {
	topics, err := f.describeTopics(ctx, source, nil)
	if err != nil {
		return nil, err
	}
	secret, err := f.secretTopics(ctx, topics)
	if err != nil {
		return nil, err
	}
	selected := f.selector(f.Config)
	wanted := map[string]int32{}
	for name, t := range topics {
		switch {
		case !selected(name), slices.Contains(secret, name), errors.Is(t.err, kerr.UnknownTopicOrPartition):
		case t.partitions == 0:
			return nil, fmt.Errorf("%s: cannot describe topic %s: %w",
				f.cluster(source), name, errors.Join(t.err, errors.New("it has no partitions")))
		default:
			wanted[name] = t.partitions
		}
	}
	return wanted, nil
}

// prepareTopics creates the remote topics and partitions that are missing. It returns how many
// partitions of each source topic have a remote partition, and why the others have none.
func (f *flow) prepareTopics(ctx context.Context, wanted map[string]int32) (
	ready map[string]int32, problems []string, _ error,
) {
	names := []string{}
	for topic := range wanted {
		names = append(names, f.remote(topic))
	}
	remotes, err := f.describeTopics(ctx, target, names)
	if err != nil {
		return nil, nil, err
	}
	ready = maps.Clone(wanted)
	var missing, small []string
	for _, topic := range slices.Sorted(maps.Keys(wanted)) {
		if n := remotes[f.remote(topic)].partitions; n == 0 {
			missing = append(missing, topic)
		} else if n < wanted[topic] {
			small = append(small, topic)
		}
	}
	failed, err := f.createRemoteTopics(ctx, missing, wanted)
	if err != nil {
		return nil, nil, err
	}
	for topic, cause := range failed {
		delete(ready, topic)
		problems = append(problems, fmt.Sprintf("topic %s is not mirrored: %v", topic, cause))
	}
	if failed, err = f.addPartitions(ctx, small, wanted); err != nil {
		return nil, nil, err
	}
	for topic, cause := range failed {
		ready[topic] = remotes[f.remote(topic)].partitions
		problems = append(problems, fmt.Sprintf(
			"only %d of the %d partitions of topic %s are mirrored: %v; add partitions to topic %s in %s",
			ready[topic], wanted[topic], topic, cause, f.remote(topic), f.cluster(target)))
	}
	return ready, problems, nil
}

// createRemoteTopics creates the copies of source topics, with their configs.
func (f *flow) createRemoteTopics(
	ctx context.Context, topics []string, partitions map[string]int32,
) (failed map[string]error, _ error) {
	configs, err := f.describeConfigs(ctx, source, topics)
	if err != nil {
		return nil, err
	}
	failed = map[string]error{}
	rule := newConfigRule(f.Config)
	var requests []kmsg.CreateTopicsRequestTopic
	for _, topic := range topics {
		if err := configs[topic].err; err != nil {
			if !errors.Is(err, kerr.UnknownTopicOrPartition) {
				err = fmt.Errorf("%w; grant DESCRIBE_CONFIGS, or create topic %s in %s",
					err, f.remote(topic), f.cluster(target))
			}
			failed[topic] = fmt.Errorf("cannot read its configs: %w", err)
			continue
		}
		t := f.topicRequest(f.remote(topic), partitions[topic], "replication.factor")
		for _, change := range rule.changes(configs[topic].entries, nil) {
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: change.Name, Value: change.Value})
		}
		requests = append(requests, t)
	}
	rejected, err := f.createTopics(ctx, target, requests)
	for _, topic := range topics {
		cause := rejected[f.remote(topic)]
		remedy := "create it there"
		switch {
		case cause == nil:
			continue
		case errclass.Retriable(cause):
			return nil, fmt.Errorf("cannot create topic %s in %s: %w", f.remote(topic), f.cluster(target), cause)
		case errors.Is(cause, kerr.InvalidReplicationFactor):
			remedy = "lower replication.factor"
		case errors.Is(cause, kerr.InvalidConfig):
			remedy = "add the config to config.properties.exclude"
		case errors.Is(cause, kerr.InvalidTopicException):
			remedy = "add the topic to topics.exclude, or change the alias"
		}
		failed[topic] = fmt.Errorf("cannot create topic %s in %s: %w; %s",
			f.remote(topic), f.cluster(target), cause, remedy)
	}
	return failed, err
}

// addPartitions gives the copies of source topics as many partitions as those have.
func (f *flow) addPartitions(
	ctx context.Context, topics []string, partitions map[string]int32,
) (failed map[string]error, _ error) {
	failed = map[string]error{}
	for chunk := range slices.Chunk(topics, requestItems) {
		req := kmsg.NewPtrCreatePartitionsRequest()
		sources := map[string]string{}
		for _, topic := range chunk {
			sources[f.remote(topic)] = topic
			req.Topics = append(req.Topics, kmsg.CreatePartitionsRequestTopic{
				Topic: f.remote(topic),
				Count: partitions[topic],
			})
		}
		if err := f.withAdmin(ctx, target, func(ctx context.Context, cl *kgo.Client) error {
			resp, err := req.RequestWith(ctx, cl)
			if err != nil {
				return fmt.Errorf("cannot add partitions: %w", err)
			}
			for _, t := range resp.Topics {
				// INVALID_PARTITIONS means that the topic has at least that many by now.
				if err := responseError(t.ErrorCode, t.ErrorMessage); err != nil &&
					!errors.Is(err, kerr.InvalidPartitions) {
					failed[sources[t.Topic]] = err
				}
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return failed, nil
}
