package health

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// coordinatorKind is a kind of coordinator, with the internal topic that its first use creates.
type coordinatorKind struct {
	name   string
	topic  string
	factor config.IntKey
	// withoutTopic is its state if the topic cannot be created. That is only a warning for the
	// coordinators that many clusters never use.
	withoutTopic condition.State
}

// coordinatorParts returns the state of the coordinators. It checks what FindCoordinator would need, because the
// request itself would create the topics.
func (m *Monitor) coordinatorParts() (parts []condition.Part) {
	img := m.cfg.Image()
	kinds := []coordinatorKind{
		{"group", model.OffsetsTopic, config.OffsetsTopicReplicationFactor, condition.Failed},
		{"transaction", model.TxnTopic, config.TransactionStateLogReplicationFactor, condition.Degraded},
	}
	if img.Feature(feature.ShareVersion) > 0 {
		kinds = append(kinds, coordinatorKind{
			"share", model.ShareStateTopic, config.ShareCoordinatorStateTopicReplicationFactor, condition.Degraded,
		})
	}
	for _, k := range kinds {
		p := k.part(img, m.cfg.Settings)
		// Only the leader of a partition knows whether its coordinator has loaded and can write.
		if failing := m.node.Broker.WriteConditionsOf(k.topic); p.State == condition.Working && len(failing) > 0 {
			p.State = condition.Failed
			p.Cause = failing[0].What
			p.Fix = failing[0].Fix
			p.HasCondition = true
		}
		parts = append(parts, p)
	}
	return parts
}

// part judges a coordinator by the metadata.
func (k coordinatorKind) part(img *image.Image, s *config.Config) condition.Part {
	p := condition.Part{Kind: condition.Coordinator, Name: k.name, State: condition.Working, Detail: k.topic}
	topic, exists := img.Topic(k.topic)
	if !exists {
		p.State = condition.Idle
		factor := controller.ElasticFactor(img)
		if s.IsSet(string(k.factor)) {
			factor = int(s.Int(k.factor))
		}
		if obstacle := k.creationObstacle(img, factor); obstacle != "" {
			p.State = k.withoutTopic
			p.Cause = fmt.Sprintf("%s: %s cannot be created, so the %s coordinator is unavailable",
				obstacle, k.topic, k.name)
			p.Fix = "start more brokers, or lower it in the brokers' properties and restart them"
			for _, b := range controller.PlanBrokers(img) {
				if b.Drain {
					p.Fix = fmt.Sprintf("end the drain with %s, or add a broker",
						finding.Ottla("cluster add %d --execute", b.ID))
				}
			}
		}
		return p
	}

	leaderless := 0
	for _, partition := range topic.Partitions() {
		if partition.Leader == model.NoNode {
			leaderless++
		}
	}
	if leaderless > 0 {
		p.State = condition.Failed
		p.Cause = fmt.Sprintf("the %s coordinator is unavailable for %d of the %s of %s, for lack of a leader",
			k.name, leaderless, human.Count(topic.NumPartitions(), "partition", "partitions"), k.topic)
		p.Fix = fmt.Sprintf("start the brokers that hold the replicas; %s lists them",
			finding.Ottla("topic describe %s", k.topic))
	}
	return p
}

// creationObstacle returns why the controller would reject the coordinator's topic, or "".
func (k coordinatorKind) creationObstacle(img *image.Image, factor int) string {
	err := controller.CheckReplicationFactor(img, factor)
	if err == nil {
		return ""
	}
	live := 0
	for b := range img.Brokers() {
		if !b.Fenced {
			live++
		}
	}
	if factor > live {
		return fmt.Sprintf("%s=%d exceeds the %s", k.factor, factor, human.Count(live, "live broker", "live brokers"))
	}
	return fmt.Sprintf("%s=%d exceeds the brokers that are not draining or cordoned", k.factor, factor)
}
