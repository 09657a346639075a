package statetopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// creationTimeout limits the wait for brokers and for a controller.
	creationTimeout = time.Minute
	// requestTimeoutMillis limits one request within that time.
	requestTimeoutMillis = 15_000
	// segmentBytes bounds the uncompacted part of a topic, which an instance reads when it starts.
	segmentBytes = "16777216"
)

// ErrMissing means that the topic does not exist.
var ErrMissing = errors.New("the topic does not exist")

// An InvalidError means that a topic exists, but cannot keep the state. Its remedy has the command that repairs it.
type InvalidError struct{ Problem, Remedy string }

func (e *InvalidError) Error() string { return e.Problem + "; " + e.Remedy }

// Spec describes a topic.
type Spec struct {
	Name string
	// Ordered rejects a topic with several partitions.
	Ordered bool
	// AllowUnlimited accepts unlimited retention in place of compaction. It keeps the state just as well, but other
	// programs that use the topic may not accept it.
	AllowUnlimited bool
	// AnyPolicy even accepts a topic whose retention deletes records.
	AnyPolicy bool

	// Partitions are those of a new topic. 0 means one, and -1 the brokers' default.
	Partitions int32
	// Replicas are those of a new topic. 0 leaves them to this package, and -1 means the brokers' default.
	Replicas int16
	// Flexible allows fewer than Replicas on a cluster that is configured for fewer. The caller then calls Grow.
	Flexible bool
	// Transactional means that the service needs transactions, and so may as well wait for the brokers that they need.
	Transactional bool
	// Configs are those of a new topic.
	Configs map[string]string
	// Witness, if set, is a topic that the service writes only once this one exists. See Info.Replaced.
	Witness string

	Log *slog.Logger // may be nil
	// Waiting, unless it is nil, receives the reason while the creation waits for brokers.
	Waiting func(error)
}

// CheckPolicy returns an error unless the service accepts a cleanup.policy. unlimited means that retention.ms and
// retention.bytes are both negative.
func (s Spec) CheckPolicy(policy string, unlimited bool) *InvalidError {
	if s.AnyPolicy || !strings.Contains(policy, "delete") || s.AllowUnlimited && unlimited {
		return nil
	}
	effect := "retention can delete the state that it holds"
	if unlimited {
		effect = "its service rejects it when it starts, unless it is a registry with kafkastore.topic.skip.validation"
	}
	return &InvalidError{
		Problem: fmt.Sprintf("cleanup.policy is %s, so %s", policy, effect),
		Remedy: fmt.Sprintf("set it to compact with %s",
			finding.Ottla("config set topic %s cleanup.policy=compact", s.Name)),
	}
}

// Info describes an existing topic and its cluster.
type Info struct {
	ClusterID string
	Replicas  int // of the first partition
	// Usable is false if the brokers report that the principal may not both read and write the topic.
	Usable bool
	// Created means that this call of Prepare has created the topic.
	Created bool
	// Replaced means that the witness had records before that, so an earlier topic has been deleted.
	Replaced bool
}

func orDiscard(log *slog.Logger) *slog.Logger { return cmp.Or(log, slog.New(slog.DiscardHandler)) }

// Prepare creates a compacted topic if it is missing, and is otherwise like Check.
func Prepare(ctx context.Context, cl *kgo.Client, spec Spec) (Info, error) {
	info, err := Check(ctx, cl, spec)
	if errclass.Denied(err) { // brokers do not reveal whether the topic exists
		return info, explainCreation(spec.Name, kerr.TopicAuthorizationFailed)
	}
	if !errors.Is(err, ErrMissing) {
		return info, err
	}
	// In this order, an instance that starts at the same time does not look like an earlier one.
	used, err := hasRecords(ctx, cl, spec.Witness)
	if err != nil {
		return info, err
	}
	created, err := createCompacted(ctx, cl, spec)
	if err != nil {
		return info, err
	}

	// The brokers learn of the topic a moment after the controller.
	ctx, cancel := context.WithTimeout(ctx, creationTimeout)
	defer cancel()
	isEarly := func(err error) bool { return errors.Is(err, ErrMissing) }
	err = repeat(ctx, isEarly, func() (err error) {
		info, err = Check(ctx, cl, spec)
		return err
	})
	info.Created = created
	info.Replaced = created && used
	return info, err
}

// hasRecords reports whether a topic has ever had a record. One that is missing or denied has not.
func hasRecords(ctx context.Context, cl *kgo.Client, topic string) (found bool, _ error) {
	if topic == "" {
		return false, nil
	}
	err := repeat(ctx, errclass.Retriable, func() error {
		if _, _, err := describe(ctx, cl, topic); err != nil {
			return err
		}
		ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
		ends.Each(func(end kadm.ListedOffset) { found = found || end.Offset > 0 })
		return cmp.Or(err, ends.Error())
	})
	if err != nil && !errors.Is(err, ErrMissing) && !errclass.Denied(err) {
		return false, fmt.Errorf("topic %s: %w", topic, err)
	}
	return found, nil
}

func createCompacted(ctx context.Context, cl *kgo.Client, spec Spec) (created bool, _ error) {
	own := spec.Configs
	spec.Configs = map[string]string{"segment.bytes": segmentBytes}
	maps.Copy(spec.Configs, own)
	spec.Configs["cleanup.policy"] = "compact"
	created, err := Create(ctx, cl, spec)
	if own["segment.bytes"] == "" && errclass.Is(err, kerr.PolicyViolation, kerr.InvalidConfig) {
		delete(spec.Configs, "segment.bytes") // a cluster's policy may exclude small segments
		return Create(ctx, cl, spec)
	}
	return created, err
}

// Create creates a topic with exactly the configs of spec, unless it exists. It waits up to a minute for the brokers.
// A service calls it directly for a topic that accompanies its state and is not compacted.
func Create(ctx context.Context, cl *kgo.Client, spec Spec) (created bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, creationTimeout)
	defer cancel()
	log := orDiscard(spec.Log)
	var logged string
	again := func(err error) bool { return errclass.Retriable(err) || errors.Is(err, kerr.InvalidReplicationFactor) }
	err := repeat(ctx, again, func() error {
		replicas, err := chooseReplicas(ctx, cl, spec)
		if err == nil {
			_, err = requestTopic(ctx, cl, spec, replicas, !trial)
		}
		if !errors.Is(err, kerr.InvalidReplicationFactor) {
			return explainCreation(spec.Name, err)
		}
		err = fmt.Errorf("cannot create topic %s yet: waiting for brokers; start them, or lower %s: %w",
			spec.Name, replicas.setting, err)
		if spec.Waiting != nil {
			spec.Waiting(err)
		}
		if logged != err.Error() {
			logged = err.Error()
			log.Warn("too few brokers for a service's topic", "topic", spec.Name, "error", err)
		}
		return err
	})
	if errors.Is(err, kerr.TopicAlreadyExists) {
		return false, nil
	}
	if err == nil {
		log.Info("created a service's topic", "topic", spec.Name)
	}
	return err == nil, err
}

// trial makes requestTopic only validate the creation.
const trial = true

// requestTopic returns the replication factor of the topic, or -1 if the controller does not reveal it.
func requestTopic(ctx context.Context, cl *kgo.Client, spec Spec, replicas factor, validateOnly bool) (int16, error) {
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = spec.Name
	topic.NumPartitions = cmp.Or(spec.Partitions, 1)
	topic.ReplicationFactor = replicas.count
	if replicas.elastic {
		balance.RequestElastic(&topic.UnknownTags)
	}
	for _, name := range slices.Sorted(maps.Keys(spec.Configs)) {
		entry := kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(spec.Configs[name])}
		topic.Configs = append(topic.Configs, entry)
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = requestTimeoutMillis
	req.ValidateOnly = validateOnly
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 {
		return 0, admin.ErrNoResult
	}
	result := resp.Topics[0]
	err = kerr.ErrorForCode(result.ErrorCode)
	if message := ptr.Deref(result.ErrorMessage); err != nil && message != "" {
		return 0, fmt.Errorf("%w %s", err, message)
	}
	return result.ReplicationFactor, err
}

func explainCreation(topic string, err error) error {
	switch {
	case err == nil:
		return nil
	case errclass.Denied(err):
		return fmt.Errorf(
			"cannot create topic %s: %w (the principal needs Create on topic %[1]s, or access to it if it exists)",
			topic, err)
	}
	return fmt.Errorf("cannot create topic %s: %w", topic, err)
}

// Check returns ErrMissing or an *InvalidError unless the topic can keep a state. It creates nothing.
func Check(ctx context.Context, cl *kgo.Client, spec Spec) (info Info, _ error) {
	err := repeat(ctx, errclass.Retriable, func() (err error) {
		info, err = check(ctx, cl, spec)
		return err
	})
	if err != nil {
		return info, fmt.Errorf("topic %s: %w", spec.Name, err)
	}
	return info, nil
}

func check(ctx context.Context, cl *kgo.Client, spec Spec) (Info, error) {
	cluster, topic, err := describe(ctx, cl, spec.Name)
	if err != nil {
		return Info{}, err
	}
	info := Info{
		Replicas: len(topic.Partitions[0].Replicas),
		Usable:   allows(topic, kmsg.ACLOperationRead) && allows(topic, kmsg.ACLOperationWrite),
	}
	if cluster.ClusterID != nil {
		info.ClusterID = *cluster.ClusterID
	}
	if n := len(topic.Partitions); spec.Ordered && n != 1 {
		return info, &InvalidError{
			Problem: fmt.Sprintf("it has %d partitions, but must have exactly one", n),
			Remedy: fmt.Sprintf("copy any records that are needed, and delete it with %s",
				finding.Ottla("topic delete %s", spec.Name)),
		}
	}
	// Connect has never needed the right to describe configs. Without it, a loss is still found when it happens.
	if spec.AnyPolicy || !allows(topic, kmsg.ACLOperationDescribeConfigs) {
		return info, nil
	}
	return info, checkRetention(ctx, cl, spec)
}

// describe requests the metadata of a topic; that of kadm may be cached. It also returns the cluster's if the topic
// has an error.
func describe(
	ctx context.Context, cl *kgo.Client, name string,
) (*kmsg.MetadataResponse, *kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	req.AllowAutoTopicCreation = false
	req.IncludeTopicAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, nil, err
	}
	if len(resp.Topics) != 1 {
		return nil, nil, errors.New("the Metadata response lacks the topic")
	}
	topic := &resp.Topics[0]
	switch err := kerr.ErrorForCode(topic.ErrorCode); {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return resp, nil, ErrMissing
	case err != nil:
		return resp, nil, err
	case len(topic.Partitions) == 0:
		return resp, nil, kerr.LeaderNotAvailable
	}
	return resp, topic, nil
}

// allows is also true if the broker does not report the operations.
func allows(topic *kmsg.MetadataResponseTopic, op kmsg.ACLOperation) bool {
	return topic.AuthorizedOperations <= 0 || topic.AuthorizedOperations&(1<<op) != 0
}

func checkRetention(ctx context.Context, cl *kgo.Client, spec Spec) error {
	configs, err := admin.ConfigValues(ctx, admin.Once(cl), admin.TopicResource(spec.Name))
	if errclass.Denied(err) || errclass.Unsupported(err) {
		return nil
	}
	if err != nil {
		return err
	}
	isUnlimited := func(name string) bool { return strings.HasPrefix(configs[name], "-") }
	unlimited := isUnlimited("retention.ms") && isUnlimited("retention.bytes")
	if invalid := spec.CheckPolicy(configs["cleanup.policy"], unlimited); invalid != nil {
		return invalid
	}
	return nil
}
