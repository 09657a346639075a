package kafkanames

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file has the series that Ottla's own metrics lack, because those add up partitions or count differently.

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

func partitionSeries(topic string, index int32, value int64) series {
	return series{labels: []string{topic, strconv.Itoa(int(index))}, value: float64(value)}
}

// A replica is a local replica as Kafka's metrics see it. That of a follower is the zero value.
type replica struct {
	leads  bool
	isr    int
	minISR int
	// factor leaves out the replicas that a reassignment is adding, so that one sets off no alert.
	factor int
}

func replicaOf(img *image.Image, p *broker.Partition) replica {
	role := p.Role()
	if !role.Leading {
		return replica{}
	}
	r := replica{
		leads:  true,
		isr:    len(role.ISR),
		minISR: p.MinInsync(role),
		factor: len(role.Replicas),
	}
	if topic, ok := img.TopicByID(p.Topic.ID); ok && role.Moving {
		if part, ok := topic.Partition(p.Index); ok {
			r.factor = len(part.Replicas) - len(part.Adding)
		}
	}
	return r
}

func (r replica) underReplicated() int { return oneIf(r.isr < r.factor) }
func (r replica) underMinISR() int     { return oneIf(r.isr < r.minISR) }
func (r replica) atMinISR() int        { return oneIf(r.leads && r.isr == r.minISR) }
func (r replica) replicasCount() int   { return r.factor }

// replicas yields the replicas on the node.
func (s *scrape) replicas(yield func(*broker.Partition, replica) bool) {
	if s.broker == nil {
		return
	}
	img := s.broker.Image()
	for p := range s.broker.Partitions() {
		if !yield(p, replicaOf(img, p)) {
			return
		}
	}
}

func eachReplica(value func(replica) int) func(*scrape) []series {
	return func(s *scrape) (all []series) {
		for p, r := range s.replicas {
			all = append(all, partitionSeries(p.Topic.Name, p.Index, int64(value(r))))
		}
		return all
	}
}

func sumOverReplicas(value func(replica) int) func(*scrape) []series {
	return func(s *scrape) []series {
		if s.broker == nil {
			return nil
		}
		sum := 0
		for _, r := range s.replicas {
			sum += value(r)
		}
		return []series{{value: float64(sum)}}
	}
}

func highWatermarks(s *scrape) (all []series) {
	for p, r := range s.replicas {
		if r.leads && p.Settled() {
			all = append(all, partitionSeries(p.Topic.Name, p.Index, int64(p.High())))
		}
	}
	return all
}

func startOffsets(s *scrape) (all []series) {
	for p, r := range s.replicas {
		if r.leads && p.Log() != nil && p.StartKnown() {
			all = append(all, partitionSeries(p.Topic.Name, p.Index, int64(p.StartOffset())))
		}
	}
	return all
}

func commitSeries(c broker.GroupOffset, value int64) series {
	group := strings.ToValidUTF8(c.Group, "\uFFFD") // Prometheus requires valid UTF-8
	return series{labels: []string{group, c.Topic, strconv.Itoa(int(c.Partition))}, value: float64(value)}
}

func committedOffsets(s *scrape) (all []series) {
	for _, c := range s.commits() {
		all = append(all, commitSeries(c, int64(c.Offset)))
	}
	return all
}

func lags(s *scrape) (all []series) {
	for _, c := range s.commits() {
		if c.LagKnown {
			all = append(all, commitSeries(c, c.Lag))
		}
	}
	return all
}

// sumOverPartitions adds up the series of commits for each group and topic.
func sumOverPartitions(ofCommits func(*scrape) []series) func(*scrape) []series {
	return func(s *scrape) (all []series) {
		sums := map[[2]string]float64{}
		for _, commit := range ofCommits(s) {
			sums[[2]string(commit.labels)] += commit.value
		}
		for labels, sum := range sums {
			all = append(all, series{labels: labels[:], value: sum})
		}
		return all
	}
}

// groupMembers adds a 0 for each group that has only offsets, because rules compare the members with 0.
func groupMembers(s *scrape) []series {
	all := sumBy(s.metrics("ottla_group_members"), "group")
	if slices.ContainsFunc(all, series.isRest) { // a group without a series may have members
		return all
	}
	hasSeries := map[string]bool{}
	for _, members := range all {
		hasSeries[members.labels[0]] = true
	}
	for _, commit := range committedOffsets(s) {
		if group := commit.labels[0]; !hasSeries[group] {
			hasSeries[group] = true
			all = append(all, series{labels: []string{group}})
		}
	}
	return all
}

// leaders leaves out the partitions without a leader, as kafka_exporter does.
func leaders(s *scrape) []series {
	all := eachPartition(func(p *image.Partition) int { return int(p.Leader) })(s)
	return slices.DeleteFunc(all, func(leader series) bool { return leader.value < 0 })
}

// brokerState returns the value of Kafka's BrokerState that the broker's registration corresponds to.
func brokerState(s *scrape) []series {
	const (
		starting                  = 1
		recovery                  = 2
		running                   = 3
		pendingControlledShutdown = 6
	)
	if s.broker == nil {
		return nil
	}
	switch b, isRegistered := s.broker.Image().Broker(s.broker.NodeID()); {
	case !isRegistered:
		return []series{{value: starting}}
	case b.InControlledShutdown:
		return []series{{value: pendingControlledShutdown}}
	case b.Fenced:
		return []series{{value: recovery}}
	}
	return []series{{value: running}}
}

func hasPreferredLeader(p *image.Partition) bool { return p.Leader == p.Replicas[0] }

// countPartitions counts partitions of the cluster. As in Kafka, standby controllers do so too.
func countPartitions(matches func(*image.Partition) bool) func(*scrape) []series {
	return func(s *scrape) []series {
		if s.metadata == nil {
			return nil
		}
		count := 0
		for topic := range s.metadata.Topics() {
			for _, p := range topic.Partitions() {
				count += oneIf(matches(p))
			}
		}
		return []series{{value: float64(count)}}
	}
}

// eachPartition returns a series for each partition of the cluster, on the active controller.
func eachPartition(value func(*image.Partition) int) func(*scrape) []series {
	return func(s *scrape) (all []series) {
		if !s.active {
			return nil
		}
		for topic := range s.metadata.Topics() {
			for index, p := range topic.Partitions() {
				all = append(all, partitionSeries(topic.Name, index, int64(value(p))))
			}
		}
		return all
	}
}

func partitionCounts(s *scrape) (all []series) {
	if !s.active {
		return nil
	}
	for topic := range s.metadata.Topics() {
		all = append(all, series{labels: []string{topic.Name}, value: float64(topic.NumPartitions())})
	}
	return all
}

func brokerInfo(s *scrape) (all []series) {
	if !s.active {
		return nil
	}
	for b := range s.metadata.Brokers() {
		if !b.Fenced && len(b.Endpoints) > 0 {
			all = append(all, series{labels: []string{strconv.Itoa(int(b.ID)), b.Endpoints[0].Address()}, value: 1})
		}
	}
	return all
}

func brokerCount(s *scrape) []series {
	if !s.active {
		return nil
	}
	return []series{{value: total(brokerInfo(s))}}
}
