package standby

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file connects to a standby's source, the cluster that it copies. It also has the queries with which the broker
// that coordinates standbys learns the source's topics and offsets, and the client's rights (ACL permissions) there.
//
// A standby exists for the day when the source's region is lost, and a lost region drops packets instead of refusing
// connections. So every dial and every query here has its own timeout, and connectUntil closes a client to end the
// requests that still wait.

const (
	clientID       = "ottla-standby"
	serversKey     = "bootstrap.servers"
	metadataMinAge = 100 * time.Millisecond
	dialTimeout    = 5 * time.Second
	// sourceTimeout bounds one query of a source, which may consist of several requests.
	sourceTimeout = 8 * time.Second
)

// errNoResponse means that a source has not responded to a request, or to a part of it.
var errNoResponse = errors.New("no response")

// errOtherCluster means that the address of a source leads to another cluster than before.
var errOtherCluster = errors.New("another cluster responds at the source's address")

// connect returns a client of a standby's source. Its errors do not contain the values of properties, which may be
// passwords.
func (s *Service) connect(def mirror.Standby, more ...kgo.Opt) (*kgo.Client, error) {
	servers := s.serversOf(def)
	if len(servers) == 0 {
		return nil, errors.New("the client properties of the source lack " + serversKey)
	}
	opts, err := client.Options(def.Client, s.cfg.FS)
	if err != nil {
		return nil, fmt.Errorf("the client properties of the source: %w", err)
	}
	dial, err := s.dialer(def.Client)
	if err != nil {
		return nil, err
	}
	own := []kgo.Opt{
		kgo.WithContext(s.ctx),
		kgo.Dialer(client.NewFailover(servers, s.bounded(dial)).Dial),
		kgo.SeedBrokers(servers...),
		kgo.ClientID(clientID),
		kgo.MetadataMinAge(metadataMinAge),
		kgo.DisableClientMetrics(),
		client.RefreshOnFailure(),
		// The hook adds the addresses of brokers that become known after the client was created (brokers.go).
		kgo.WithHooks(&reseeder{servers: servers, current: func() []string { return s.serversOf(def) }}),
	}
	return kgo.NewClient(slices.Concat(opts, own, more)...)
}

// connectUntil returns a client of a source that is closed when ctx ends, or by the returned function. Canceling a
// request's context is not enough: it does not end a request that is queued behind another request's connection
// attempt.
func (s *Service) connectUntil(ctx context.Context, def mirror.Standby) (_ *kgo.Client, closeNow func(), _ error) {
	source, err := s.connect(def)
	if err != nil {
		return nil, nil, err
	}
	closeOnce := sync.OnceFunc(source.Close)
	stop := context.AfterFunc(ctx, closeOnce)
	return source, func() {
		stop()
		closeOnce()
	}, nil
}

// bounded returns a dialer whose attempts end after dialTimeout, and when the service is closed.
func (s *Service) bounded(dial client.Dial) client.Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		defer context.AfterFunc(s.ctx, cancel)()
		return dial(ctx, network, addr)
	}
}

// dialer returns Config.Dial or the system's dialer, with TLS if the properties ask for it.
func (s *Service) dialer(props map[string]string) (client.Dial, error) {
	usesTLS := strings.HasSuffix(strings.ToUpper(props["security.protocol"]), "SSL")
	switch {
	case s.cfg.Dial == nil && usesTLS:
		return client.TLSDialer(props, s.cfg.FS)
	case s.cfg.Dial == nil:
		return new(net.Dialer).DialContext, nil
	case !usesTLS:
		return s.cfg.Dial, nil
	}
	store, err := client.TLSStore(props, s.cfg.FS)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := s.cfg.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		host, _, _ := net.SplitHostPort(addr) // the dial has succeeded, so the address is valid
		return tls.Client(conn, store.Client(host)), nil
	}, nil
}

// sourceTopic is a topic in the metadata of a source.
type sourceTopic struct {
	name    string
	id      model.UUID // zero if the source has no topic IDs
	leaders []fetch.Leader
	err     error // why the source does not describe it
}

// sourceMetadata is the metadata of a source.
type sourceMetadata struct {
	id      model.ClusterID
	topics  map[string]sourceTopic
	brokers map[int32]string // see brokersIn
}

// describeSource returns the source's metadata for the named topics. Without names, it returns all topics that the
// client may describe.
func describeSource(ctx context.Context, source *kgo.Client, names ...string) (sourceMetadata, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	// Asking for a deleted topic must not create it again.
	req.AllowAutoTopicCreation = false
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, source)
	if errors.Is(err, context.DeadlineExceeded) {
		return sourceMetadata{}, fmt.Errorf("cannot reach the source: %w within %v", errNoResponse, sourceTimeout)
	}
	if err != nil {
		return sourceMetadata{}, fmt.Errorf("cannot reach the source: %w", err)
	}
	// Without a cluster ID, another cluster at the same address could not be detected.
	if resp.ClusterID == nil || *resp.ClusterID == "" {
		return sourceMetadata{}, errors.New("the source does not report a cluster ID")
	}
	described := sourceMetadata{id: model.ClusterID(*resp.ClusterID), topics: map[string]sourceTopic{}}
	described.brokers = brokersIn(resp)
	for _, t := range resp.Topics {
		if t.Topic == nil || t.IsInternal {
			continue
		}
		leaders := slices.Repeat([]fetch.Leader{{ID: fetch.NoLeader, Epoch: fetch.NoEpoch}}, len(t.Partitions))
		for _, p := range t.Partitions {
			if p.Partition >= 0 && int(p.Partition) < len(leaders) {
				leaders[p.Partition] = fetch.Leader{ID: p.Leader, Epoch: p.LeaderEpoch}
			}
		}
		described.topics[*t.Topic] = sourceTopic{
			name:    *t.Topic,
			id:      t.TopicID,
			leaders: leaders,
			err:     kerr.ErrorForCode(t.ErrorCode),
		}
	}
	return described, nil
}

// describeSourceOf returns the metadata of a standby's source, and fails if another cluster responds. The result has an
// entry for each expected topic, with an error if the source does not describe it.
func describeSourceOf(
	ctx context.Context, source *kgo.Client, def mirror.Standby, expected []topic,
) (sourceMetadata, error) {
	all, err := describeSource(ctx, source)
	if err != nil {
		return all, err
	}
	if all.id != def.SourceID {
		return all, fmt.Errorf("%w: its ID is %s, and not %s", errOtherCluster, all.id, def.SourceID)
	}
	absent := where(expected, func(t topic) bool { return all.topics[t.name].name == "" })
	if len(absent) == 0 {
		return all, nil
	}
	// A listing omits both a deleted topic and a topic that the client may no longer describe. Only a request by name
	// distinguishes them.
	named, err := describeSource(ctx, source, namesOf(absent)...)
	for _, t := range absent {
		all.topics[t.name] = named.topics[t.name]
	}
	return all, err
}

// isDeleted reports whether the source has responded that it does not have the topic.
func (t sourceTopic) isDeleted() bool { return errors.Is(t.err, kerr.UnknownTopicOrPartition) }

// replaces reports whether the source's topic is not the topic from which a mirror was copied. It then has another ID,
// or fewer partitions, which a topic cannot lose.
func (t sourceTopic) replaces(copied topic) bool {
	// OwnID means that the mirror has a random ID, because the source had no topic IDs. Comparing the IDs then proves
	// nothing.
	otherID := !copied.OwnID && t.id != model.ZeroUUID && t.id != copied.id
	return t.err == nil && (otherID || len(t.leaders) < copied.numCopied())
}

func (t sourceTopic) isOffline() bool {
	return slices.ContainsFunc(t.leaders, func(l fetch.Leader) bool { return l.ID == fetch.NoLeader })
}

// unreadable fetches from each topic once, and returns the errors of the topics that the client may not read. No other
// request shows that right reliably.
func unreadable(ctx context.Context, source *kgo.Client, topics []sourceTopic) (map[string]error, error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	byLeader := map[int32][]fetch.Request{}
	for _, t := range topics {
		// ACLs apply to whole topics, so any partition with a leader will do.
		index := slices.IndexFunc(t.leaders, func(l fetch.Leader) bool { return l.ID != fetch.NoLeader })
		if index < 0 {
			continue // the copier reports a denial once there is a leader
		}
		leader := t.leaders[index]
		// NoEnd is the largest int64. A broker checks the ACLs before the offset, so a readable topic returns
		// OFFSET_OUT_OF_RANGE, and costs the source no read.
		cursor := fetch.NewCursor(t.name, t.id, int32(index), fetch.At(fetch.NoEnd-1))
		byLeader[leader.ID] = append(byLeader[leader.ID], fetch.Request{Cursor: cursor, LeaderEpoch: leader.Epoch})
	}
	denied := map[string]error{}
	var failure error
	var mu sync.Mutex
	var fetching sync.WaitGroup
	for leader, requests := range byLeader {
		fetching.Go(func() {
			// Use a fetch session, which returns OFFSET_OUT_OF_RANGE as it is. Cluster.Fetch would send further
			// requests for each partition, to find out whether records were deleted or truncated.
			session := fetch.Via(source).NewSession(leader)
			for _, r := range requests {
				session.Set(r)
			}
			results, err := session.Fetch(ctx, fetch.Options{Isolation: fetch.ReadUncommitted, MaxBytes: 1})
			mu.Lock()
			defer mu.Unlock()
			if err != nil && !errors.Is(err, fetch.ErrThrottled) {
				failure = fmt.Errorf("cannot fetch from broker %d of the source: %w", leader, err)
			}
			for _, r := range results {
				if errclass.Denied(r.Err) {
					denied[r.Cursor.Topic] = r.Err
				}
			}
		})
	}
	fetching.Wait()
	return denied, failure
}

// bounds has the log start offsets and the high watermarks of a source's partitions.
type bounds struct{ starts, ends kadm.ListedOffsets }

// of returns the offsets of a partition, or an error if the source has not reported them.
func (b bounds) of(topic string, index int32) (mirror.Range, error) {
	start, err := listedOffset(b.starts, topic, index)
	if err != nil {
		return mirror.Range{}, err
	}
	end, err := listedOffset(b.ends, topic, index)
	return mirror.Range{First: start, End: end}, err
}

func listedOffset(all kadm.ListedOffsets, topic string, index int32) (model.Offset, error) {
	found, isListed := all.Lookup(topic, index)
	switch {
	case !isListed:
		return 0, fmt.Errorf("the source does not report the offsets of %s-%d: %w", topic, index, errNoResponse)
	case found.Err != nil:
		return 0, fmt.Errorf("the source does not report the offsets of %s-%d: %w", topic, index, found.Err)
	}
	return model.Offset(found.Offset), nil
}

// listBounds lists the offsets of the topics' partitions. It returns no error: bounds.of reports a failure for each
// partition that it affects.
func listBounds(ctx context.Context, source *kgo.Client, topics []string) (b bounds) {
	if len(topics) == 0 {
		return b // kadm would list all topics
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	b.starts, _ = kadm.NewClient(source).ListStartOffsets(ctx, topics...)
	b.ends, _ = kadm.NewClient(source).ListEndOffsets(ctx, topics...)
	return b
}
