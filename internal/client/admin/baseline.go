package admin

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// sampleOffsets is how many offsets at the end of a partition a sample covers.
	sampleOffsets = 100
	sampleBytes   = 1 << 20 // of one Fetch
	samplers      = 8       // partitions that are read at a time
	// followerPause is the wait for a follower that has yet to learn the high watermark.
	followerPause = 100 * time.Millisecond
)

// survey is a Baseline without samples, and where to read them.
type survey struct {
	migrate.Baseline
	topics   kadm.TopicDetails
	policies map[string]string // cleanup.policy by topic
}

func (s *survey) compacted(topic string) bool { return strings.Contains(s.policies[topic], "compact") }

// ReadBaseline reads what a migration must preserve. It fails if any part cannot be read.
func (c *Client) ReadBaseline(ctx context.Context, progress func(done, total int)) (*migrate.Baseline, error) {
	s, err := c.survey(ctx)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(s.Partitions))
	eachPartition(len(s.Partitions), progress, func(i int) {
		p := &s.Partitions[i]
		if p.Sample = s.newestSample(*p); p.Sample != nil {
			p.Sample.Checksum, errs[i] = c.checksum(ctx, s, *p, s.detail(*p).Leader, *p.Sample)
		}
		if errors.Is(errs[i], fetch.ErrBeforeStart) {
			p.Sample = nil
			errs[i] = nil
		}
	})
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return nil, fmt.Errorf("reading %s: %w", s.Partitions[i].Name(), errs[i])
	}
	return &s.Baseline, nil
}

// Verification is the result of Verify.
type Verification struct {
	Findings []migrate.Finding
	// Samples is the number of samples of the baseline that are unchanged, and Replicas the number of
	// followers whose newest records equal those of their leader.
	Samples, Replicas int
	Compacted         int // partitions whose records are compared with nothing, because they are rewritten
}

// Verify compares a cluster with its baseline, and the replicas of each partition with each other.
func (c *Client) Verify(
	ctx context.Context, was *migrate.Baseline, progress func(done, total int),
) (*Verification, error) {
	s, err := c.survey(ctx)
	if err != nil {
		return nil, err
	}
	total := &Verification{Findings: was.Compare(&s.Baseline)}
	if was.ClusterID != s.ClusterID {
		return total, nil
	}
	samples := make(map[string]*migrate.Sample, len(was.Partitions))
	for _, p := range was.Partitions {
		samples[p.Name()] = p.Sample
	}
	results := make([]Verification, len(s.Partitions))
	eachPartition(len(s.Partitions), progress, func(i int) {
		p := s.Partitions[i]
		c.verifySample(ctx, s, p, samples[p.Name()], &results[i])
		c.verifyReplicas(ctx, s, p, &results[i])
	})
	for _, r := range results {
		total.Findings = append(total.Findings, r.Findings...)
		total.Samples += r.Samples
		total.Replicas += r.Replicas
		total.Compacted += r.Compacted
	}
	return total, ctx.Err()
}

func (v *Verification) add(outcome migrate.Outcome, format string, args ...any) {
	v.Findings = append(v.Findings, migrate.Findingf(outcome, format, args...))
}

func (c *Client) verifySample(
	ctx context.Context, s *survey, p migrate.PartitionState, sample *migrate.Sample, v *Verification,
) {
	if sample == nil || p.End < sample.To { // Compare reports a log that has shrunk
		return
	}
	switch sum, err := c.checksum(ctx, s, p, s.detail(p).Leader, *sample); {
	case err != nil:
		v.add(migrate.NotCompared, "offsets %d to %d of %s: %v", sample.From, sample.To-1, p.Name(), err)
	case sum != sample.Checksum:
		v.add(migrate.Differs, "offsets %d to %d of %s have other records", sample.From, sample.To-1, p.Name())
	default:
		v.Samples++
	}
}

func (c *Client) verifyReplicas(ctx context.Context, s *survey, p migrate.PartitionState, v *Verification) {
	detail := s.detail(p)
	sample := s.newestSample(p)
	if s.compacted(p.Topic) {
		v.Compacted++
	}
	var want string
	if sample != nil {
		var err error
		if want, err = c.checksum(ctx, s, p, detail.Leader, *sample); err != nil {
			v.add(migrate.NotCompared, "the replicas of %s: %v", p.Name(), err)
			return
		}
	}
	for _, id := range detail.Replicas {
		if !slices.Contains(detail.ISR, id) {
			v.add(migrate.NotCompared, "the replica of %s on broker %d is not in sync", p.Name(), id)
			continue
		}
		if id == detail.Leader || sample == nil {
			continue
		}
		switch sum, err := c.checksum(ctx, s, p, id, *sample); {
		case err != nil:
			v.add(migrate.NotCompared, "the replica of %s on broker %d: %v", p.Name(), id, err)
		case sum != want:
			v.add(migrate.Differs, "offsets %d to %d of %s have other records on broker %d than on broker %d",
				sample.From, sample.To-1, p.Name(), id, detail.Leader)
		default:
			v.Replicas++
		}
	}
}

// eachPartition calls do for the numbers below total, several at a time.
func eachPartition(total int, progress func(done, total int), do func(i int)) {
	var g errgroup.Group
	g.SetLimit(samplers)
	for i := range total {
		progress(i, total)
		g.Go(func() error {
			do(i)
			return nil
		})
	}
	_ = g.Wait() // the goroutines return no errors
}

func (s *survey) detail(p migrate.PartitionState) kadm.PartitionDetail {
	return s.topics[p.Topic].Partitions[p.Partition]
}

// newestSample returns the range of a sample at the end of a partition, or nil if there can be none.
func (s *survey) newestSample(p migrate.PartitionState) *migrate.Sample {
	if s.compacted(p.Topic) || p.Start >= p.End {
		return nil
	}
	return &migrate.Sample{From: max(p.Start, p.End-sampleOffsets), To: p.End}
}

// checksum returns a digest of the batches that one replica has in the range of a sample.
func (c *Client) checksum(
	ctx context.Context, s *survey, p migrate.PartitionState, broker int32, sample migrate.Sample,
) (string, error) {
	if sample.From < p.Start {
		return "", fetch.ErrBeforeStart
	}
	ctx, cancel := c.step(ctx)
	defer cancel()
	sum := sha256.New()
	for next := sample.From; next < sample.To; {
		at := fetch.Stored{Topic: p.Topic, TopicID: s.topics[p.Topic].ID, Partition: p.Partition, Offset: next}
		data, err := fetch.ReadStored(ctx, c.cl.Broker(int(broker)), at, sampleBytes)
		if err != nil {
			return "", err
		}
		from := next
		for next < sample.To {
			size, err := batch.Peek(data)
			if err != nil || size > len(data) {
				break // a response may end inside a batch
			}
			b := batch.Batch(data[:size])
			data = data[size:]
			if err := b.Check(); err != nil {
				return "", err
			}
			sum.Write(b)
			next = int64(b.NextOffset())
		}
		if next == from {
			if retry.Sleep(ctx, followerPause) != nil {
				return "", fmt.Errorf("broker %d does not serve offset %d", broker, next)
			}
		}
	}
	return strconv.FormatUint(binary.BigEndian.Uint64(sum.Sum(nil)), 16), nil
}

// survey reads everything but the samples.
func (c *Client) survey(ctx context.Context) (*survey, error) {
	s := &survey{policies: make(map[string]string)}
	s.Version = migrate.BaselineVersion
	s.Settings = make(map[string]string)
	s.Groups = make(map[string]int64)
	for _, part := range []struct {
		name string
		read func(context.Context, *survey) error
	}{
		{"topics", c.surveyTopics},
		{"topic configs", c.surveyTopicConfigs},
		{"broker configs", c.surveyBrokerConfigs},
		{"offsets", c.surveyOffsets},
		{"group offsets", c.surveyGroups},
		{"ACLs, users and quotas", c.surveyAccess},
	} {
		limited, cancel := c.step(ctx)
		err := part.read(limited, s)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("reading the %s: %w", part.name, Unshard(err))
		}
	}
	return s, nil
}

func (c *Client) surveyTopics(ctx context.Context, s *survey) error {
	meta, err := readMetadata(ctx, Retrying(c.cl))
	if err != nil {
		return err
	}
	s.ClusterID = meta.Cluster
	s.topics = meta.Topics
	for _, t := range meta.Topics {
		s.Settings["the ID of topic "+t.Topic] = t.ID.String()
	}
	return meta.Topics.Error()
}

// addConfigs records the configs of a resource that have the given source.
func (s *survey) addConfigs(owner string, r kadm.ResourceConfig, source kmsg.ConfigSource) error {
	for _, config := range r.Configs {
		if config.Source == source {
			s.Settings[fmt.Sprintf("config %s of %s", config.Key, owner)] = config.MaybeValue()
		}
	}
	return r.Err
}

func (c *Client) surveyTopicConfigs(ctx context.Context, s *survey) error {
	resources, err := c.adm.DescribeTopicConfigs(ctx, s.topics.Names()...)
	for _, r := range resources {
		err = errors.Join(err, s.addConfigs("topic "+r.Name, r, kmsg.ConfigSourceDynamicTopicConfig))
		for _, config := range r.Configs {
			if config.Key == "cleanup.policy" {
				s.policies[r.Name] = config.MaybeValue()
			}
		}
	}
	return err
}

func (c *Client) surveyBrokerConfigs(ctx context.Context, s *survey) error {
	defaults, err := c.adm.DescribeBrokerConfigs(ctx)
	for _, r := range defaults {
		err = errors.Join(err, s.addConfigs("all brokers", r, kmsg.ConfigSourceDynamicDefaultBrokerConfig))
	}
	if err != nil {
		return err
	}
	brokers, err := c.adm.ListBrokers(ctx)
	if err != nil {
		return err
	}
	resources, err := c.adm.DescribeBrokerConfigs(ctx, brokers.NodeIDs()...)
	for _, r := range resources {
		err = errors.Join(err, s.addConfigs("broker "+r.Name, r, kmsg.ConfigSourceDynamicBrokerConfig))
	}
	return err
}

func (c *Client) surveyOffsets(ctx context.Context, s *survey) error {
	if len(s.topics) == 0 {
		return nil
	}
	ranges, err := ListOffsetRanges(ctx, c.adm, s.topics.Names())
	if err != nil {
		return err
	}
	for _, t := range s.topics.Sorted() {
		for _, detail := range t.Partitions.Sorted() {
			p := migrate.PartitionState{Topic: t.Topic, Partition: detail.Partition}
			p.Retained = s.policies[t.Topic] == "compact"
			if p.Start, err = OffsetOf(ranges.Starts, p.Topic, p.Partition); err != nil {
				return err
			}
			if p.End, err = OffsetOf(ranges.Ends, p.Topic, p.Partition); err != nil {
				return err
			}
			s.Partitions = append(s.Partitions, p)
		}
	}
	return nil
}

func (c *Client) surveyGroups(ctx context.Context, s *survey) error {
	groups, err := c.ListGroups(ctx)
	if err != nil {
		return err
	}
	var committing []string
	for _, g := range groups {
		if g.Protocol != "share" {
			committing = append(committing, g.Group)
			continue
		}
		offsets, err := c.shareStarts(ctx, g.Group)
		if err := errors.Join(err, s.addOffsets(g.Group, offsets)); err != nil {
			return err
		}
	}
	for group, r := range c.adm.FetchManyOffsets(ctx, committing...) {
		if err := errors.Join(r.Err, s.addOffsets(group, r.Fetched)); err != nil {
			return err
		}
	}
	return nil
}

func (s *survey) addOffsets(group string, offsets kadm.OffsetResponses) error {
	offsets.Each(func(o kadm.OffsetResponse) {
		if o.At >= 0 {
			s.Groups[fmt.Sprintf("group %s for %s-%d", group, o.Topic, o.Partition)] = o.At
		}
	})
	return offsets.Error()
}

func (c *Client) surveyAccess(ctx context.Context, s *survey) error {
	bindings, err := c.ListACLs(ctx)
	if err != nil && !errors.Is(err, ErrNoAuthorizer) {
		return err
	}
	for _, b := range bindings {
		name := fmt.Sprintf("the ACL %v %v to %s from %s on %v %v %s",
			b.Permission, b.Operation, b.Principal, b.Host, b.Pattern, b.Type, b.Name)
		s.Settings[name] = ""
	}
	credentials, err := c.ListCredentials(ctx)
	if err != nil {
		return err
	}
	for _, u := range credentials {
		s.Settings[fmt.Sprintf("the %s credential of user %s", u.Mechanism, u.User)] = fmt.Sprint(u.Iterations)
	}
	quotas, err := c.ListQuotas(ctx, QuotaEntity{})
	for _, q := range quotas {
		s.Settings[fmt.Sprintf("quota %s of %v", q.Key, q.Entity())] = fmt.Sprint(q.Value)
	}
	return err
}
