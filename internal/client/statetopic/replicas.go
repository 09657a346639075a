package statetopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/sys/retry"
)

// UsualReplicas is the replication factor of a topic on a cluster with enough brokers, unless another is configured.
const UsualReplicas = defaults.FullReplicas

const (
	brokersDefault = -1

	// The settings that can make a creation wait.
	ownSetting         = "the replication factor in the service's properties"
	defaultSetting     = "default.replication.factor"
	transactionSetting = "transaction.state.log.replication.factor"

	// growInterval is how often Grow looks for new brokers.
	growInterval = 5 * time.Second
)

// A factor is a number of replicas, and the setting that demands it.
type factor struct {
	count   int16
	setting string
	// elastic is set if only the number of brokers limits count. Ottla's controller then adds replicas as brokers join.
	elastic bool
}

// chooseReplicas returns the factor of a new topic. It has the setting also after kerr.InvalidReplicationFactor.
func chooseReplicas(ctx context.Context, cl *kgo.Client, spec Spec) (factor, error) {
	own := factor{count: spec.Replicas, setting: ownSetting}
	if spec.Replicas == brokersDefault {
		own.setting = defaultSetting
	}
	if spec.Replicas != 0 && !spec.Flexible {
		return own, nil
	}
	cluster, transactionLog, err := describe(ctx, cl, model.TxnTopic)
	if cluster == nil {
		return own, err
	}
	wanted := cmp.Or(spec.Replicas, UsualReplicas)
	available, err := placeableReplicas(ctx, cl, spec, wanted)
	if errors.Is(err, kerr.PolicyViolation) { // the policy hides how many replicas the controller could place
		available = int16(min(len(cluster.Brokers), int(wanted)))
	} else if err != nil {
		return own, err
	}
	if available == spec.Replicas {
		own.elastic = wanted == UsualReplicas
		return own, nil
	}

	// A trial shows the default without the right to describe the cluster, and fails until the brokers for it are up.
	chosen := factor{setting: defaultSetting}
	chosen.count, err = requestTopic(ctx, cl, spec, factor{count: brokersDefault}, trial)
	if errors.Is(err, kerr.PolicyViolation) { // a policy may reject the default, and still allow the chosen number
		err = nil
	}
	if err != nil {
		return chosen, err
	}
	chosen.count = max(chosen.count, available, 1)

	// Many clusters leave the default at 1, but the transaction log shows whether they are meant to have more brokers.
	// If enough brokers are live, the cluster is complete, and a draining broker is no reason to wait.
	if spec.Transactional && chosen.count < wanted && len(cluster.Brokers) < int(wanted) {
		var needed int16
		if transactionLog != nil {
			needed = int16(len(transactionLog.Partitions[0].Replicas))
		} else if len(cluster.Brokers) > 0 {
			needed, err = transactionReplicas(ctx, cl, cluster.Brokers[0].NodeID)
		}
		if needed > chosen.count {
			chosen = factor{count: min(needed, wanted), setting: transactionSetting}
		}
	}
	if spec.Replicas > 0 {
		chosen.count = min(chosen.count, spec.Replicas)
	}
	chosen.elastic = wanted == UsualReplicas && chosen.count == available
	return chosen, err
}

// placeableReplicas returns the largest replication factor, from wanted down to 1, for which a cluster has the brokers.
//
// The brokers of a Metadata response would give the wrong number. That list lacks a broker that is restarting, so the
// topic would keep too few replicas for good. It includes a broker that is draining, so the creation would fail.
func placeableReplicas(ctx context.Context, cl *kgo.Client, spec Spec, wanted int16) (int16, error) {
	for n := wanted; n > 1; n-- {
		_, err := requestTopic(ctx, cl, spec, factor{count: n}, trial)
		if !errors.Is(err, kerr.InvalidReplicationFactor) {
			return n, err
		}
	}
	return min(wanted, 1), nil
}

// transactionReplicas returns the replication factor that the transaction log will get, or 0 if that is unknown.
func transactionReplicas(ctx context.Context, cl *kgo.Client, broker int32) (int16, error) {
	configs, err := admin.ConfigValues(ctx, admin.Once(cl), admin.BrokerResource(broker))
	if n, invalid := strconv.ParseInt(configs[transactionSetting], 10, 16); invalid == nil {
		return int16(n), nil
	}
	if errclass.Retriable(err) || errclass.Disconnected(err) {
		return 0, err
	}

	// The principal may not read the setting. A cluster that has ACLs has been up before, so its brokers are registered,
	// and placeableReplicas has counted them.
	return 0, nil
}

// Grow adds replicas to topics with one partition as brokers join, and returns when all have the given number, or when
// ctx ends. It is for a Flexible topic that has just been created with fewer.
func Grow(ctx context.Context, options []kgo.Opt, log *slog.Logger, replicas int, topics ...string) {
	cl, err := kgo.NewClient(options...)
	if err != nil {
		log.Warn("cannot add the configured replicas to a service's topic", "error", err)
		return
	}
	defer cl.Close()
	isDone := func(topic string) bool {
		n, err := addReplicas(ctx, cl, topic, replicas)
		if errclass.Permanent(err) {
			fix := fmt.Sprintf("ottla cluster reassign %s --replication-factor %d --execute", topic, replicas)
			log.Warn("cannot add the configured replicas to a service's topic", "error", err, "fix", fix)
		}
		return n >= replicas || isPermanent(err)
	}
	topics = slices.Clone(topics)
	for len(topics) > 0 && retry.Sleep(ctx, growInterval) == nil {
		topics = slices.DeleteFunc(topics, isDone)
	}
}

// addReplicas returns the number of in-sync replicas. The others may belong to a move, which ends with fewer.
func addReplicas(ctx context.Context, cl *kgo.Client, name string, wanted int) (int, error) {
	cluster, topic, err := describe(ctx, cl, name)
	if err != nil {
		return 0, err
	}
	current := topic.Partitions[0].Replicas
	next := slices.Clone(current)
	for _, b := range cluster.Brokers {
		if len(next) < wanted && !slices.Contains(next, b.NodeID) {
			next = append(next, b.NodeID)
		}
	}
	inSync := len(topic.Partitions[0].ISR)
	if len(next) == len(current) {
		return inSync, nil
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic:      name,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: next}},
	}}
	balance.Intent{Computed: true}.AddTo(&req.UnknownTags) // no operator has chosen these brokers
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return inSync, err
	}
	code := resp.ErrorCode
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	return inSync, kerr.ErrorForCode(code)
}
