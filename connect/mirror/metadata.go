package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
)

type (
	configEntry  = kmsg.DescribeConfigsResponseResourceConfig
	configChange = kmsg.IncrementalAlterConfigsRequestResourceConfig
)

type topicConfigs struct {
	entries []configEntry
	err     error
}

// repeat performs the step whose properties start with name, now and at its interval. Its problems
// are warnings, because they do not keep records from being copied.
func (f *flow) repeat(ctx context.Context, name string, step func(context.Context) (problems []string, _ error)) {
	every := interval(f.Config, name)
	if every <= 0 {
		return
	}
	for range retry.Every(every).Loop(ctx) {
		problems, err := step(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			problems = append(problems, fmt.Sprintf("%v; correct that, or set %s.enabled=false", err, name))
		}
		f.warn(name, problems...)
	}
}

func (f *flow) describeConfigs(ctx context.Context, side string, topics []string) (map[string]topicConfigs, error) {
	all := map[string]topicConfigs{}
	for chunk := range slices.Chunk(topics, requestItems) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, topic := range chunk {
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: topic,
			})
		}
		if err := f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) error {
			resp, err := req.RequestWith(ctx, cl)
			if err != nil {
				return fmt.Errorf("cannot read topic configs: %w", err)
			}
			for _, r := range resp.Resources {
				all[r.ResourceName] = topicConfigs{r.Configs, responseError(r.ErrorCode, r.ErrorMessage)}
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// syncConfigs alters the configs of the remote topics that differ from their source.
func (f *flow) syncConfigs(ctx context.Context) (problems []string, _ error) {
	wanted, err := f.findTopics(ctx)
	if err != nil {
		return nil, err
	}
	for topics := range slices.Chunk(slices.Sorted(maps.Keys(wanted)), requestItems) {
		more, err := f.syncConfigsOf(ctx, topics)
		problems = append(problems, more...)
		if err != nil {
			return problems, err
		}
	}
	return problems, nil
}

func (f *flow) syncConfigsOf(ctx context.Context, topics []string) (problems []string, _ error) {
	var names []string
	for _, topic := range topics {
		names = append(names, f.remote(topic))
	}
	sources, err := f.describeConfigs(ctx, source, topics)
	if err != nil {
		return nil, err
	}
	remotes, err := f.describeConfigs(ctx, target, names)
	if err != nil {
		return nil, err
	}
	fail := func(remote string, err error) {
		remedy := "add the config to config.properties.exclude"
		if errclass.Denied(err) {
			remedy = "grant DESCRIBE_CONFIGS in both clusters and ALTER_CONFIGS in the target cluster"
		}
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) { // it is new, or has been deleted
			problems = append(problems, fmt.Sprintf(
				"cannot sync the configs of topic %s: %v; %s, or set sync.topic.configs.enabled=false",
				remote, err, remedy))
		}
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	rule := newConfigRule(f.Config)
	for i, topic := range topics {
		from := sources[topic]
		remote := remotes[names[i]]
		if from.err != nil {
			fail(names[i], from.err)
		} else if remote.err != nil {
			fail(names[i], remote.err)
		} else if changes := rule.changes(from.entries, remote.entries); len(changes) > 0 {
			req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: names[i],
				Configs:      changes,
			})
		}
	}
	if len(req.Resources) == 0 {
		return problems, nil
	}
	err = f.withAdmin(ctx, target, func(ctx context.Context, cl *kgo.Client) error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return fmt.Errorf("cannot alter topic configs: %w", err)
		}
		for _, r := range resp.Resources {
			fail(r.ResourceName, responseError(r.ErrorCode, r.ErrorMessage))
		}
		return nil
	})
	return problems, err
}
