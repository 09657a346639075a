package inventory

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/lag"
)

// groupsPerRequest limits the size of an OffsetFetch request.
const groupsPerRequest = 1000

// Groups returns the groups that the user may describe, sorted by name. If some brokers fail, it
// returns the groups of the others together with the error.
func Groups(r *web.Request) ([]admin.ListedGroup, error) {
	return web.Cached(r, "inventory/groups", maxAge, func(ctx context.Context) ([]admin.ListedGroup, error) {
		groups, err := r.Admin.ListGroups(ctx)
		slices.SortFunc(groups, func(a, b admin.ListedGroup) int { return cmp.Compare(a.Group, b.Group) })
		return groups, err
	})
}

// Commit is the offset from which a group's lag in a partition counts: its committed offset, the log start
// offset if it has none, or the start offset of a share group. Lag is -1 if it is unknown.
type Commit struct {
	Topic       string
	Partition   int32
	Offset, Lag int64
}

// NewCommit returns the Commit for a consumer group's offsets in a partition.
func NewCommit(topic string, partition int32, offsets lag.Partition) Commit {
	records, known := offsets.Records()
	if !known {
		records = -1
	}
	return Commit{Topic: topic, Partition: partition, Offset: offsets.From(), Lag: records}
}

// GroupLag is how far a group is behind, as package lag defines it.
type GroupLag struct {
	admin.ListedGroup
	Commits []Commit
	Topics  map[string]int64 // the lag by topic
	Lag     int64
	Partial bool       // Lag leaves out partitions whose offsets are unknown
	Trend   []ui.Point // of Lag
}

// ClusterLags is the lag of all groups.
type ClusterLags struct {
	Groups  map[string]*GroupLag   // without those whose offsets could not be fetched
	ByTopic map[string][]*GroupLag // the largest lag in that topic first
}

// Lags returns the lag of all groups. With an error, the result is empty but not nil.
func Lags(r *web.Request) (*ClusterLags, error) {
	c, err := Topics(r)
	if err != nil {
		return new(ClusterLags), err
	}

	// The previous result carries the trends. It is kept outside the cache, which every change
	// empties.
	last := web.State[atomic.Pointer[ClusterLags]](r, "inventory/lags")
	lags, err := web.Soon(r, "inventory/lags", maxAge, brief, func(ctx context.Context) (*ClusterLags, error) {
		groups, err := r.Admin.ListGroups(ctx)
		if len(groups) == 0 && err != nil {
			return nil, err
		}
		l := readLags(ctx, r, c, groups, cmp.Or(last.Load(), new(ClusterLags)))
		last.Store(l)
		return l, nil
	})
	return cmp.Or(lags, new(ClusterLags)), err
}

func readLags(
	ctx context.Context, r *web.Request, c *Cluster, groups []admin.ListedGroup, previous *ClusterLags,
) *ClusterLags {
	l := &ClusterLags{Groups: fetchCommits(ctx, r.Kafka, c, groups), ByTopic: map[string][]*GroupLag{}}
	l.addSubscriptions(ctx, r.Admin, c)
	var topics []*Topic
	for _, g := range l.Groups {
		for name := range g.Topics {
			l.ByTopic[name] = append(l.ByTopic[name], g)
			if len(l.ByTopic[name]) == 1 {
				topics = append(topics, c.Topic(name))
			}
		}
	}

	// The end offsets are read after the commits, so that no commit is beyond its end.
	var starts map[string][]Offset
	var listing sync.WaitGroup
	listing.Go(func() { starts = ListOffsets(ctx, r.Kafka, topics, Earliest) })
	ends, gaps := ListEnds(ctx, r.Kafka, topics)
	listing.Wait()
	now := time.Now()
	for name, g := range l.Groups {
		g.count(c, func(topic string, partition int32) lag.Partition {
			return lag.Partition{
				Committed: lag.None,
				Start:     offsetOf(starts[topic], partition),
				End:       offsetOf(ends[topic], partition),
				Gaps:      gaps.Of(topic, partition),
			}
		})
		if before := previous.Groups[name]; before != nil {
			g.Trend = before.Trend
		}
		g.Trend = Extend(g.Trend, ui.Point{At: now, Value: float64(g.Lag)}, trendPoints)
	}

	for topic, readers := range l.ByTopic {
		slices.SortFunc(readers, func(a, b *GroupLag) int {
			return cmp.Or(cmp.Compare(b.Topics[topic], a.Topics[topic]), cmp.Compare(a.Group, b.Group))
		})
	}
	return l
}

// addSubscriptions adds the topics of c that members consume, since a group may have committed nothing in them.
func (l *ClusterLags) addSubscriptions(ctx context.Context, a *admin.Client, c *Cluster) {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	var running []admin.ListedGroup
	for _, g := range l.Groups {
		if g.Type != "share" && g.State != "Empty" {
			running = append(running, g.ListedGroup)
		}
	}
	members := a.DescribeMemberships(ctx, running)
	for _, listed := range running {
		g := l.Groups[listed.Group]
		m := members[g.Group]
		g.Partial = g.Partial || m.Err != nil
		for _, topic := range m.Topics {
			if c.Topic(topic) != nil {
				g.Topics[topic] = 0
			}
		}
	}
}

func offsetOf(offsets []Offset, partition int32) int64 {
	if int(partition) >= len(offsets) {
		return lag.None
	}
	return offsets[partition].Offset
}

// count fills in the group's lag. logOf returns the offsets of a partition, without a committed one.
func (g *GroupLag) count(c *Cluster, logOf func(topic string, partition int32) lag.Partition) {
	committed := make(map[model.TopicPartition]bool, len(g.Commits))
	for i := range g.Commits {
		commit := &g.Commits[i]
		committed[model.TopicPartition{Topic: commit.Topic, Partition: commit.Partition}] = true
		if commit.Lag < 0 { // a share group already has its lag, if the broker knows it
			offsets := logOf(commit.Topic, commit.Partition)
			offsets.Committed = commit.Offset
			*commit = NewCommit(commit.Topic, commit.Partition, offsets)
		}
	}
	for topic := range g.Topics {
		for _, p := range c.Topic(topic).Partitions {
			if g.Type != "share" && !committed[model.TopicPartition{Topic: topic, Partition: p.Partition}] {
				g.Commits = append(g.Commits, NewCommit(topic, p.Partition, logOf(topic, p.Partition)))
			}
		}
	}
	for _, commit := range g.Commits {
		g.Partial = g.Partial || commit.Lag < 0
		g.Lag += max(0, commit.Lag)
		g.Topics[commit.Topic] += max(0, commit.Lag)
	}
}

// fetchCommits fetches the offsets of many groups per request, from all coordinators in parallel.
func fetchCommits(ctx context.Context, cl *kgo.Client, c *Cluster, groups []admin.ListedGroup) map[string]*GroupLag {
	ctx, cancel := context.WithTimeout(ctx, 2*brokerTimeout)
	defer cancel()

	listed := map[string]admin.ListedGroup{}
	byCoordinator := map[int32][]kmsg.OffsetFetchRequestGroup{}
	shareGroups := map[int32][]kmsg.DescribeShareGroupOffsetsRequestGroup{}
	for _, g := range groups {
		listed[g.Group] = g
		if g.Type == "share" {
			shareGroups[g.Coordinator] = append(shareGroups[g.Coordinator],
				kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: g.Group})
			continue
		}
		byCoordinator[g.Coordinator] = append(byCoordinator[g.Coordinator],
			kmsg.OffsetFetchRequestGroup{Group: g.Group, MemberEpoch: -1})
	}

	// From version 10, an OffsetFetch response names topics only by ID.
	byID := make(map[[16]byte]*Topic, len(c.Topics))
	for _, t := range c.Topics {
		byID[t.ID] = t
	}

	found := make(map[string]*GroupLag, len(groups))
	var mu sync.Mutex
	var wg sync.WaitGroup
	for coordinator, all := range byCoordinator {
		wg.Go(func() {
			for chunk := range slices.Chunk(all, groupsPerRequest) {
				fetched := fetchOffsets(ctx, cl, coordinator, chunk)
				mu.Lock()
				for _, g := range fetched {
					if g.ErrorCode == 0 {
						found[g.Group] = newGroupLag(listed[g.Group], g.Topics, c, byID)
					}
				}
				mu.Unlock()
			}
		})
	}
	for coordinator, all := range shareGroups {
		wg.Go(func() {
			for chunk := range slices.Chunk(all, groupsPerRequest) {
				resp, err := (&kmsg.DescribeShareGroupOffsetsRequest{Groups: chunk}).RequestWith(ctx,
					cl.Broker(int(coordinator)))
				if err != nil {
					return
				}
				mu.Lock()
				for _, g := range resp.Groups {
					if g.ErrorCode == 0 {
						found[g.GroupID] = newShareLag(listed[g.GroupID], g.Topics, c)
					}
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return found
}

func fetchOffsets(
	ctx context.Context, cl *kgo.Client, coordinator int32, groups []kmsg.OffsetFetchRequestGroup,
) []kmsg.OffsetFetchResponseGroup {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Groups = groups
	resp, err := req.RequestWith(ctx, cl.Broker(int(coordinator)))
	if err == nil && resp.Version < 8 { // before Kafka 3.0, a request has one group; the client splits it
		resp, err = req.RequestWith(ctx, cl)
	}
	if err != nil {
		return nil
	}
	return resp.Groups
}

// newGroupLag keeps the commits in topics that c has, which readLags relies on. It leaves their lag
// for readLags to fill in.
func newGroupLag(
	listed admin.ListedGroup, topics []kmsg.OffsetFetchResponseGroupTopic, c *Cluster, byID map[[16]byte]*Topic,
) *GroupLag {
	g := &GroupLag{ListedGroup: listed, Topics: map[string]int64{}}
	for _, rt := range topics {
		t := c.Topic(rt.Topic)
		if rt.Topic == "" {
			t = byID[rt.TopicID]
		}
		for _, p := range rt.Partitions {
			g.Partial = g.Partial || t != nil && p.ErrorCode != 0
			if t != nil && p.ErrorCode == 0 && p.Offset >= 0 && p.Partition >= 0 {
				g.Commits = append(g.Commits, Commit{Topic: t.Name, Partition: p.Partition, Offset: p.Offset, Lag: -1})
				g.Topics[t.Name] = 0
			}
		}
	}
	return g
}

// newShareLag takes the lag from the broker, which leaves out the finished records after the start offset.
func newShareLag(
	listed admin.ListedGroup, topics []kmsg.DescribeShareGroupOffsetsResponseGroupTopic, c *Cluster,
) *GroupLag {
	g := &GroupLag{ListedGroup: listed, Topics: map[string]int64{}}
	for _, t := range topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				g.Partial = true
			} else if c.Topic(t.Topic) != nil && p.StartOffset >= 0 && p.Partition >= 0 {
				g.Commits = append(g.Commits, Commit{
					Topic:     t.Topic,
					Partition: p.Partition,
					Offset:    p.StartOffset,
					Lag:       p.Lag,
				})
				g.Topics[t.Topic] = 0
			}
		}
	}
	return g
}
