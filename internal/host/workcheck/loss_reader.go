package workcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/worker/store"
)

// lossCandidates returns the names of the topics that may hold the state of a service, or show that it is missing.
// They need not exist.
func lossCandidates(img *image.Image) []string {
	names := []string{
		"_schemas", defaultConfigTopic, "connect-offsets", "connect-status",
		catalog.Topic, catalog.ReportTopic, model.IcebergTopic,
	}
	for t := range img.TopicsFrom(model.RegistryIDsPrefix) {
		schemas, isIDTopic := strings.CutPrefix(t.Name, model.RegistryIDsPrefix)
		if !isIDTopic {
			break
		}
		names = append(names, t.Name, schemas)
	}
	for resource, configs := range img.Configs() {
		compacted := resource.Type == image.TopicConfig && strings.Contains(configs["cleanup.policy"], "compact")
		if compacted && roleByName(img, resource.Name) == admin.UserTopic {
			names = append(names, resource.Name)
		}
	}
	return names
}

// A lossReader finds what `ottla doctor` finds of a service's topic: that it has lost records, or can lose them.
type lossReader struct {
	first   tail
	isState bool  // its name or its records have shown that it is a service's topic
	sampled int   // the records before that
	askedAt int64 // the removed offsets when its other partitions were last sampled

	marks       statetopic.Marks
	schemasLost bool // the last record is the loss marker of a registry

	listed   extent // of a topic with partitions on other brokers
	listedAt time.Time
}

// An extent has the sums of the log start offsets and of the records of a topic's partitions.
type extent struct{ start, records int64 }

func (e *extent) add(img *image.Image, tp model.TopicPartition, start, end int64) {
	e.start += start
	e.records += gap.OfPartition(img, tp).Count(start, end)
}

func (e extent) isEmpty() bool { return e.records == 0 }

func newLossReader(topic string) *lossReader { return &lossReader{first: tail{name: topic}} }

func (r *lossReader) expectsWork() bool { return r.isState }

func (r *lossReader) observe(ctx context.Context, at cluster) ([]assessment, error) {
	name := r.first.name
	role := roleByName(at.image, name)
	r.isState = r.isState || role != admin.UserTopic
	switch {
	case role == admin.SQLReportsTopic:
		return r.checkCatalogExists(at), nil
	case role == admin.SchemaIDsTopic: // the registry writes lost IDs again
		found, err := r.checkSchemasExist(ctx, at)
		return append(found, at.risksOf(name)...), err
	case !r.isState && isMirrored(name, at.hasTopic):
		return nil, errForeign
	}

	removed, err := r.read(ctx, at, role)
	if !r.isState && isUnreadable(err) {
		return nil, errForeign
	}
	if err != nil || !r.isState {
		return nil, err
	}
	var found []assessment
	if r.schemasLost {
		found = append(found, topicAssessment(name, health.LostSchemas(name), 0))
	}
	if lost := r.marks.Gap(name, removed); lost != nil {
		found = append(found, topicAssessment(name, health.StateGap(lost), 0))
	}
	return slices.Concat(found, at.risksOf(name), at.unserved(name, role)), nil
}

// read applies the new records of the first partition, which has the marks, and returns the removed offsets.
func (r *lossReader) read(ctx context.Context, at cluster, role admin.TopicRole) (removed int64, _ error) {
	err := r.first.readFirst(ctx, at, func(record *kgo.Record) error {
		r.marks.Apply(record)
		if role == admin.SchemasTopic && !statetopic.IsMark(record) {
			r.schemasLost = health.IsSchemaLossMarker(record.Value)
		}
		return r.sample(record)
	})
	if err != nil || !r.isState && !admin.SuggestsService(r.first.name) {
		return 0, err
	}
	offsets, err := r.extentOf(ctx, at, r.first.name)
	if err == nil && !r.isState && offsets.start > r.askedAt {
		err = r.sampleOtherPartitions(ctx, at, offsets.start)
	}
	return offsets.start, err
}

// sample decides from the first records whether the topic is a service's. It returns errForeign if it is not.
func (r *lossReader) sample(record *kgo.Record) error {
	if r.isState {
		return nil
	}
	// A user's records can look like those of an offsets topic, so these count only with a suggestive name.
	role := admin.RoleByRecord(record.Key, record.Value)
	r.isState = statetopic.IsMark(record) || role == admin.ConnectConfigsTopic ||
		role.HoldsState() && admin.SuggestsService(r.first.name)
	r.sampled++
	undecided := (record.Value == nil || store.IsConfigKey(record.Key)) && r.sampled <= maxSampled
	if r.isState || undecided {
		return nil
	}
	return errForeign
}

// sampleOtherPartitions is for a topic that has lost offsets, and whose first partition is empty.
func (r *lossReader) sampleOtherPartitions(ctx context.Context, at cluster, removed int64) error {
	client, err := at.conn.get()
	if err != nil {
		return err
	}
	roles, err := admin.New(client, admin.Options{}).TopicRoles(ctx, r.first.name)
	if err == nil {
		r.isState = roles[r.first.name].HoldsState()
		r.askedAt = removed
	}
	return err
}

// checkCatalogExists is for the topic of the SQL runners' reports. They write none without a catalog.
func (r *lossReader) checkCatalogExists(at cluster) []assessment {
	tp := model.TopicPartition{Topic: r.first.name}
	end, _ := at.broker.HighWatermark(tp)
	if gap.OfPartition(at.image, tp).Count(0, int64(end)) == 0 || at.hasTopic(catalog.Topic) {
		return nil
	}
	return []assessment{topicAssessment(catalog.Topic, health.DeletedSQLCatalog(), crashGrace)}
}

// checkSchemasExist is for the ID topic of a registry.
func (r *lossReader) checkSchemasExist(ctx context.Context, at cluster) ([]assessment, error) {
	if ids, _ := at.localExtent(r.first.name); ids.isEmpty() {
		return nil, nil
	}
	topic := strings.TrimPrefix(r.first.name, model.RegistryIDsPrefix)
	schemas, err := r.extentOf(ctx, at, topic)
	if err != nil || !schemas.isEmpty() {
		return nil, err
	}
	// The extent may be from before the first registration.
	return []assessment{topicAssessment(topic, health.MissingSchemas(topic), restartGrace)}, nil
}

// extentOf sends requests only if this broker lacks a replica, and then once in slowInterval. A reader always passes
// the same topic.
func (r *lossReader) extentOf(ctx context.Context, at cluster, topic string) (extent, error) {
	if local, complete := at.localExtent(topic); complete {
		return local, nil
	}
	if time.Since(r.listedAt) < slowInterval {
		return r.listed, nil
	}
	client, err := at.conn.get()
	if err != nil {
		return extent{}, err
	}
	starts, startErr := kadm.NewClient(client).ListStartOffsets(ctx, topic)
	ends, endErr := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err := errors.Join(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return extent{}, fmt.Errorf("cannot list the offsets of topic %s: %w", topic, err)
	}
	r.listed = extent{}
	r.listedAt = time.Now()
	for index, start := range starts[topic] {
		tp := model.TopicPartition{Topic: topic, Partition: index}
		r.listed.add(at.image, tp, start.Offset, ends[topic][index].Offset)
	}
	return r.listed, nil
}

// localExtent returns the extent of a topic if this broker has an in-sync replica of each partition. A missing topic
// is empty.
func (c cluster) localExtent(name string) (sum extent, complete bool) {
	topic, found := c.image.Topic(name)
	if !found {
		return extent{}, true
	}
	for index, p := range topic.Partitions() {
		tp := model.TopicPartition{Topic: name, Partition: index}
		start, isOpen := c.broker.LogStart(tp)
		if !isOpen || !slices.Contains(p.ISR, c.broker.ID) {
			return extent{}, false
		}
		end, _ := c.broker.HighWatermark(tp)
		sum.add(c.image, tp, int64(start), int64(end))
	}
	return sum, true
}

// risksOf reports the configs and the replicas of a service's topic, if they can make it lose records or stop the
// service.
func (c cluster) risksOf(name string) (found []assessment) {
	settings := c.broker.Settings()
	t := settings.Topic(c.image.Config(image.ConfigResource{Type: image.TopicConfig, Name: name}))
	unlimited := t.RetentionMs < 0 && t.RetentionBytes < 0
	for _, invalid := range []*statetopic.InvalidError{
		health.StateSpec(name).CheckPolicy(cleanupPolicy(t), unlimited),
		statetopic.CheckMessageLimit(name, int(t.MaxMessageBytes)),
	} {
		if invalid != nil {
			found = append(found, topicAssessment(name, health.InvalidStateTopic(name, invalid), 0))
		}
	}

	fewest := statetopic.UsualReplicas
	// The controller adds the replicas of an elastic topic.
	if topic, exists := c.image.Topic(name); exists && !balance.PinsOf(c.image, topic).Elastic() {
		for _, p := range topic.Partitions() {
			fewest = min(fewest, len(p.Replicas)-len(p.Removing))
		}
	}
	configured := max(
		settings.Int(config.DefaultReplicationFactor), settings.Int(config.TransactionStateLogReplicationFactor))
	for _, few := range health.FewStateReplicas(name, fewest, int(configured), c.image.NumBrokers()) {
		found = append(found, topicAssessment(name, few, restartGrace)) // a registry adds replicas by itself
	}
	return found
}

func cleanupPolicy(t config.Topic) string {
	var policies []string
	if t.Compact {
		policies = append(policies, "compact")
	}
	if t.Delete {
		policies = append(policies, "delete")
	}
	return strings.Join(policies, ",")
}

// topicAssessment returns a problem of a topic that counts once it has outlasted the grace period.
func topicAssessment(topic string, p finding.Finding, grace time.Duration) assessment {
	state := condition.Degraded
	if p.Level == finding.Bad {
		state = condition.Failed
	}
	f := working(condition.Service, "topic "+topic).with(state, p.What, p.Fix)
	f.grace = grace
	return f
}
