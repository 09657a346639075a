package servicetopic

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Workers has the topics of a group of Connect workers, be they Ottla's or Kafka's.
type Workers struct {
	Configs, Offsets, Statuses []string
}

// FindWorkers returns the groups of workers that have their state in some of a cluster's topics. Nothing shows which
// topics belong together unless their names do, so all others count as those of one group.
func FindWorkers(ctx context.Context, cl *kgo.Client, topics []string) (all []Workers, _ error) {
	isMissing := func(name string) bool { return !slices.Contains(topics, name) }
	var candidates []string
	for _, name := range topics {
		usual := admin.TopicsOfService(name)
		isUsual := strings.HasSuffix(usual[0], "-configs") && !slices.ContainsFunc(usual, isMissing)
		switch {
		case isUsual && name == usual[0]:
			all = append(all, Workers{Configs: usual[:1], Offsets: usual[1:2], Statuses: usual[2:]})
		case !isUsual && admin.SuggestsService(name):
			candidates = append(candidates, name)
		}
	}
	if len(candidates) == 0 {
		return all, nil
	}
	roles, err := admin.New(cl, admin.Options{}).TopicRoles(ctx, candidates...)
	with := func(role admin.TopicRole) []string {
		return slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return roles[name] != role })
	}
	others := Workers{
		Configs:  with(admin.ConnectConfigsTopic),
		Offsets:  with(admin.ConnectOffsetsTopic),
		Statuses: with(admin.ConnectStatusTopic),
	}
	if len(others.Configs) > 0 {
		all = append(all, others)
	}
	return all, err
}

// A connector is what the topics of its workers have about it.
type connector struct {
	config    map[string]string
	isStopped bool
	// topics are those that its tasks have used.
	topics []string
	// workers has the worker ID of each task whose last status is not that of an end.
	workers []string
}

func (c *connector) isSink() bool { return c.config["topics"] != "" || c.config["topics.regex"] != "" }

func (c *connector) writesTables() bool {
	return strings.Contains(c.config["connector.class"], "IcebergSink")
}

// readConnectors returns them by name.
func (w Workers) readConnectors(ctx context.Context, cl *kgo.Client) (map[string]*connector, error) {
	records, err := readLatest(ctx, cl, slices.Concat(w.Configs, w.Statuses)...)
	connectors := map[string]*connector{}
	for key, value := range records {
		var stored struct{ Properties map[string]string }
		if name, isConfig := strings.CutPrefix(key, "connector-"); isConfig && json.Unmarshal(value, &stored) == nil {
			connectors[name] = &connector{config: stored.Properties}
		}
	}
	for key, value := range records {
		var stored struct {
			State  string
			Worker string `json:"worker_id"`
			Target string `json:"state.v2"`
			Topic  struct{ Connector, Name string }
		}
		_ = json.Unmarshal(value, &stored) // the workers skip an invalid one too
		if name, isTarget := strings.CutPrefix(key, "target-state-"); isTarget && connectors[name] != nil {
			connectors[name].isStopped = stored.Target == "STOPPED"
		}
		if c := connectors[stored.Topic.Connector]; c != nil && strings.HasPrefix(key, "status-topic-") {
			c.topics = append(c.topics, stored.Topic.Name)
		}
		task, isTask := strings.CutPrefix(key, "status-task-")
		isStarted := isTask && slices.Contains([]string{"RUNNING", "PAUSED", "RESTARTING"}, stored.State)
		if c := connectors[task[:max(0, strings.LastIndex(task, "-"))]]; c != nil && isStarted {
			c.workers = append(c.workers, stored.Worker)
		}
	}
	return connectors, err
}

// service leaves out the stopped connectors, which need nothing until they are resumed.
func (w Workers) service(ctx context.Context, cl *kgo.Client, topics []string) Service {
	s := Service{Name: "Connect", Topics: slices.Concat(w.Configs, w.Offsets, w.Statuses)}
	var connectors map[string]*connector
	connectors, s.Unread = w.readConnectors(ctx, cl)
	for name, c := range connectors {
		if c.isStopped {
			continue
		}
		s.Jobs = append(s.Jobs, Job{Name: name, IsConnector: true, Uses: c.uses(topics)})
		if c.writesTables() && !slices.Contains(s.Topics, model.IcebergTopic) {
			s.Topics = append(s.Topics, model.IcebergTopic)
		}
	}
	return s
}

// uses returns the topics that the connector has used, and those of some topics that its config names.
func (c *connector) uses(topics []string) []string {
	used := slices.Clone(c.topics)
	for _, key := range []string{
		"topics", "topic", "kafka.topic", "offsets.storage.topic", "errors.deadletterqueue.topic.name",
		"schema.history.internal.kafka.topic",
	} {
		for name := range strings.SplitSeq(c.config[key], ",") {
			used = append(used, strings.TrimSpace(name))
		}
	}
	pattern := c.config["topics.regex"]
	if matches, err := (mirror.Filter{Include: []string{pattern}}).Selector(); err == nil && pattern != "" {
		isOther := func(name string) bool { return !matches(name) }
		used = append(used, slices.DeleteFunc(slices.Clone(topics), isOther)...)
	}
	return slices.DeleteFunc(used, func(name string) bool { return name == "" })
}
