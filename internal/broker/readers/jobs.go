package readers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/secrettopic"
)

// This file finds the consumer groups that belong to a connector or a view. The answer comes from the stored configs
// and not from the groups' members, so it is the same whether a job is running, stopped or failed.

// jobsOperation takes the names of state topics that the broker leads, and returns their jobs.
const jobsOperation = "readers.jobs"

// The state topics that have fixed names.
const (
	sqlCatalogTopic    = "_ottla_sql"
	defaultConfigTopic = "connect-configs"
)

// SinkGroupPrefix and a sink's name make the ID of its group, unless its config has another.
const SinkGroupPrefix = "connect-"

// A Job is a sink, a view or a persistent query.
type Job struct {
	// Name has the kind and the name, as in "sink orders".
	Name string `json:"name"`
	// Group is the group in which the job commits its offsets.
	Group string `json:"group"`
	// Topics are the topics that the job reads. They need not exist.
	Topics []string `json:"topics,omitempty"`
	// FromLatest means that the job skips the records of a partition in which it has no offset.
	FromLatest bool `json:"from_latest,omitempty"`
}

// A JobSource returns the jobs that some of the topics from StateTopics define. It fails unless it has read them all.
type JobSource func(topics []string) ([]Job, error)

// SetJobSource connects the tracker to the component that reads the state topics on this broker.
func (t *Tracker) SetJobSource(source JobSource) { t.source.Store(&source) }

// StateTopics returns the topics that may define connectors or views. A config topic can have any name, but workers
// accept only one that is compacted and has a single partition. Its first records decide.
func StateTopics(img *image.Image) (topics []*image.Topic) {
	fixed := []string{sqlCatalogTopic, defaultConfigTopic}
	for _, name := range fixed {
		if t, found := img.Topic(name); found {
			topics = append(topics, t)
		}
	}
	for resource, configs := range img.Configs() {
		compacted := resource.Type == image.TopicConfig && configs["cleanup.policy"] == "compact"
		if !compacted || model.InternalTopic(resource.Name) || slices.Contains(fixed, resource.Name) {
			continue
		}
		if t, found := img.Topic(resource.Name); found && t.NumPartitions() == 1 {
			topics = append(topics, t)
		}
	}
	return topics
}

func (t *Tracker) serveJobs(_ context.Context, _ operation.Caller, topics []string) ([]Job, error) {
	source := t.source.Load()
	if source == nil {
		return nil, errors.New("the node is starting")
	}
	return (*source)(topics)
}

// A jobList has the jobs of the whole cluster, or the reason why they are unknown.
type jobList struct {
	jobs []Job
	err  error
	// isPartial means that a topic could not be read which is probably a user's, but may store connectors.
	isPartial bool
}

// fetchJobs tolerates the failure of a topic that merely has the shape of a config topic. Otherwise any user's compacted
// topic without a leader would stop the retention of all topics.
func (t *Tracker) fetchJobs(ctx context.Context) jobList {
	img := t.broker.Image()
	var ofServices, others []*image.Topic
	for _, topic := range StateTopics(img) {
		if belongsToService(img, topic.Name) {
			ofServices = append(ofServices, topic)
		} else {
			others = append(others, topic)
		}
	}
	jobs, err := t.readJobs(ctx, ofServices)
	if err != nil {
		return jobList{err: err}
	}
	more, err := t.readJobs(ctx, others)
	return jobList{jobs: append(jobs, more...), isPartial: err != nil}
}

// belongsToService reports whether the metadata alone shows that one of the StateTopics stores jobs. Ottla's workers
// mark their config topic as secret.
func belongsToService(img *image.Image, topic string) bool {
	_, isMarked := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})[secrettopic.Key]
	exists := func(name string) bool {
		_, found := img.Topic(name)
		return found
	}
	return topic == sqlCatalogTopic || isMarked || secrettopic.IsNamedAsConfigs(topic, exists)
}

// readJobs returns the jobs of the state topics that can be read, and the first failure. It names the topics in each
// request. If each broker chose the topics that it leads, a topic whose leadership is moving could be missing from all
// responses.
func (t *Tracker) readJobs(ctx context.Context, topics []*image.Topic) (jobs []Job, err error) {
	requests := make(map[model.NodeID][]string)
	for _, topic := range topics {
		if first, _ := topic.Partition(0); first != nil && first.Leader != model.NoNode {
			requests[first.Leader] = append(requests[first.Leader], topic.Name)
		} else if err == nil {
			err = fmt.Errorf("topic %s, which stores connectors or views, has no leader", topic.Name)
		}
	}
	for _, r := range callAll[[]Job](ctx, t.broker, jobsOperation, requests) {
		if r.err != nil && err == nil {
			err = fmt.Errorf("broker %d cannot list its connectors and views: %w", r.from, r.err)
		}
		jobs = append(jobs, r.value...)
	}
	return jobs, err
}

// Abandoned returns those of some groups whose offsets may expire, because no connector, view or stream processing
// application will need them. It returns none while the jobs are unknown.
func (t *Tracker) Abandoned(ctx context.Context, groups []string) []string {
	img := t.broker.Image()
	if !defaults.Adopted(img) {
		return groups
	}
	list, err := t.jobs.get(ctx, func(jobList) bool { return true }, t.fetchJobs)
	if err != nil || list.err != nil || list.isPartial {
		return nil
	}
	ofJobs := groupsOf(list.jobs)
	return slices.DeleteFunc(slices.Clone(groups), func(id string) bool { return ofJobs[id] || hasChangelog(img, id) })
}

func groupsOf(jobs []Job) map[string]bool {
	groups := make(map[string]bool, len(jobs))
	for _, job := range jobs {
		groups[job.Group] = true
	}
	return groups
}

// hasChangelog reports whether a group is that of an application with state, of Kafka Streams or of package streams.
// Without its offsets, such an application would restore its state and then apply its input to it a second time.
func hasChangelog(img *image.Image, group string) bool {
	for t := range img.TopicsFrom(group + "-") {
		store, isOwn := strings.CutPrefix(t.Name, group+"-")
		if !isOwn {
			break
		}
		if strings.HasSuffix(store, "-changelog") {
			return true
		}
	}
	return false
}
