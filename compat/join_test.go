package compat_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// TestKafkaBrokerJoins checks that an Apache Kafka broker can join an Ottla controller. The broker
// fetches the metadata, registers, is unfenced, forwards admin requests, leads, follows and shuts
// down. It then rejoins after the start of the metadata log has been replaced by a snapshot.
func TestKafkaBrokerJoins(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("the controller is Ottla's here")
	}
	home := newBrokerIn(t, "ottla", dynamicQuorum, "metadata.log.max.record.bytes.between.snapshots=20000")
	guest := newGuest(t, home, 2)
	guest.create(t, "shared", []int32{2, 1}, []int32{1, 2})
	guest.create(t, "single", []int32{2})
	for _, via := range []*broker{home, guest} {
		cl := newClient(t, via.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic("shared"))
		for p := range int32(2) {
			err := cl.ProduceSync(t.Context(), &kgo.Record{
				Partition: p,
				Value:     fmt.Appendf(nil, "%s %d", via.kind, p),
			}).FirstErr()
			if err != nil {
				t.Fatalf("partition %d by way of %s: %v", p, via.kind, err)
			}
		}
		cl.Close()
	}
	for _, via := range []*broker{home, guest} {
		n := 0
		readTopic(t, via.Addr, "shared", func(*kgo.Record) { n++ })
		if n != 4 {
			t.Errorf("by way of %s: %d records, want 4", via.kind, n)
		}
	}
	if got := observers(t, guest); len(got) != 1 || got[0] != 2 {
		t.Errorf("DescribeQuorum by way of the guest: observers %v, want 2", got)
	}
	takeTurns(t, home, guest, 2)
	guest.stop(t)
	wait.For(t, "the leaders to move", func() error { // the stopped broker's partitions must have moved to the other broker
		return leaders(home, "shared", map[int32]int32{0: 1, 1: 1})
	})
	if got := unregister(t, home, 2); got != 0 {
		t.Errorf("unregistering the guest: %v", kerr.ErrorForCode(got))
	}
	for i := range 60 { // write enough metadata records to trigger snapshots
		home.createTopic(t, fmt.Sprintf("filler-%d", i), 20)
	}
	names, err := filepath.Glob(filepath.Join(home.Data, "__cluster_metadata-0", "*.checkpoint"))
	if err != nil || len(names) == 0 {
		t.Fatalf("no snapshot was made: %v, %v", names, err)
	}
	if start := logStart(t, home); start == 0 {
		t.Fatal("the metadata log still has its beginning, a newcomer needs no snapshot")
	}
	late := newGuest(t, home, 3)
	late.create(t, "late", []int32{3, 1})
	late.stop(t)
}

// newGuest starts a broker-only Apache Kafka node that joins the cluster of the given node, home.
func newGuest(t *testing.T, home *broker, id int) *broker {
	t.Helper()
	return newGuestOf(t, home, "kafka", id)
}

func newGuestOf(t *testing.T, home *broker, kind string, id int) *broker {
	t.Helper()
	text, err := os.ReadFile(home.Properties)
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	b := newNode(t, kind, testbed.FreeAddr(t))
	for line := range strings.Lines(string(text)) {
		key, _, _ := strings.Cut(line, "=")
		switch key {
		case "process.roles":
			line = "process.roles=broker\n"
		case "node.id":
			line = fmt.Sprintf("node.id=%d\n", id)
		case "listeners":
			line = "listeners=PLAINTEXT://" + b.Addr + "\nadvertised.listeners=PLAINTEXT://" + b.Addr + "\n"
		case "log.dirs":
			line = "log.dirs=" + b.Data + "\n"
		}
		lines = append(lines, line)
	}
	if err := os.WriteFile(b.Properties, []byte(strings.Join(lines, "")), 0o644); err != nil {
		t.Fatal(err)
	}
	if kind != "kafka" {
		b.start(t)
		return b
	}
	cluster := ask[*kmsg.DescribeClusterResponse](t, home, kmsg.NewPtrDescribeClusterRequest()).ClusterID
	formatAs(t, cluster, b, "--no-initial-controllers")
	b.start(t)
	return b
}

// create creates a topic with the given replica assignment and waits until each partition's first
// replica is its leader.
func (b *broker) create(t *testing.T, name string, assignment ...[]int32) {
	t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 30000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = name
	topic.NumPartitions = -1
	topic.ReplicationFactor = -1
	want := map[int32]int32{}
	for i, replicas := range assignment {
		want[int32(i)] = replicas[0]
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: replicas})
	}
	req.Topics = append(req.Topics, topic)
	resp := ask[*kmsg.CreateTopicsResponse](t, b, req)
	if err := kerr.ErrorForCode(resp.Topics[0].ErrorCode); err != nil {
		t.Fatalf("creating %s by way of %s: %v", name, b.kind, err)
	}
	wait.For(t, "the leaders", func() error { return leaders(b, name, want) })
}

func leaders(b *broker, topic string, want map[int32]int32) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	mt := kmsg.NewMetadataRequestTopic()
	mt.Topic = &topic
	req.Topics = append(req.Topics, mt)
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return err
	}
	if len(resp.Topics[0].Partitions) != len(want) {
		return fmt.Errorf("%s has %d partitions, want %d", topic, len(resp.Topics[0].Partitions), len(want))
	}
	for _, p := range resp.Topics[0].Partitions {
		if p.Leader != want[p.Partition] {
			return fmt.Errorf("%s-%d is led by %d, want %d", topic, p.Partition, p.Leader, want[p.Partition])
		}
	}
	return nil
}

// ask sends a request to a broker and fails the test if there is no response.
func ask[R kmsg.Response](t *testing.T, b *broker, req kmsg.Request) R {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	resp, err := cl.Request(ctx, req)
	if err != nil {
		t.Fatalf("%s of %s: %v", kmsg.NameForKey(req.Key()), b.kind, err)
	}
	return resp.(R)
}

// logStart returns the start offset of the metadata log, as reported to an observer that fetches
// from the beginning.
func logStart(t *testing.T, b *broker) int64 {
	t.Helper()
	p, err := newPeer(b)
	if err != nil {
		t.Fatal(err)
	}
	s := p.side("")
	defer s.close()
	req := kmsg.NewPtrFetchRequest()
	topic := kmsg.NewFetchRequestTopic()
	part := kmsg.NewFetchRequestTopicPartition()
	part.CurrentLeaderEpoch = 1
	part.LastFetchedEpoch = 0
	topic.TopicID = [16]byte{15: 1}
	topic.Partitions = append(topic.Partitions, part)
	req.Topics = append(req.Topics, topic)
	resp := kmsg.NewPtrFetchResponse()
	if err := s.roundTrip("controller", 18, req, resp); err != nil {
		t.Fatal(err)
	}
	got := resp.Topics[0].Partitions[0]
	if got.ErrorCode != 0 || (got.SnapshotID.EndOffset > 0) != (got.LogStartOffset > 0) {
		t.Fatalf("fetching the metadata log from 0: %+v", got)
	}
	return got.LogStartOffset
}

func observers(t *testing.T, b *broker) (ids []int32) {
	t.Helper()
	for _, o := range quorumOf(t, b).Observers {
		ids = append(ids, o.ReplicaID)
	}
	return ids
}

func unregister(t *testing.T, b *broker, id int32) int16 {
	t.Helper()
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	return ask[*kmsg.UnregisterBrokerResponse](t, b, req).ErrorCode
}

// takeTurns produces to a topic with a replica on each of two brokers, with each broker as leader
// in turn, and reads the whole topic from the current leader. This checks replication in both
// directions.
func takeTurns(t *testing.T, home, guest *broker, id int32) {
	t.Helper()
	const topic = "turns"
	guest.create(t, topic, []int32{id, 1})
	written := 0
	for turn, replicas := range [][]int32{{id, 1}, {1, id}, {id, 1}} {
		if turn > 0 { // the preferred replica is the first
			req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
			req.TimeoutMillis = 30000
			rt := kmsg.NewAlterPartitionAssignmentsRequestTopic()
			rp := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
			rp.Replicas = replicas
			rt.Topic = topic
			rt.Partitions = append(rt.Partitions, rp)
			req.Topics = append(req.Topics, rt)
			resp := ask[*kmsg.AlterPartitionAssignmentsResponse](t, home, req)
			if resp.ErrorCode != 0 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Fatalf("turn %d: %+v", turn, resp)
			}
			wait.For(t, "the election", func() error {
				elect := kmsg.NewPtrElectLeadersRequest()
				elect.TimeoutMillis = 30000
				et := kmsg.NewElectLeadersRequestTopic()
				et.Topic = topic
				et.Partitions = []int32{0}
				elect.Topics = append(elect.Topics, et)
				ask[*kmsg.ElectLeadersResponse](t, home, elect)
				return leaders(guest, topic, map[int32]int32{0: replicas[0]})
			})
		}
		for _, via := range []*broker{home, guest} {
			cl := newClient(
				t,
				via.Addr,
				kgo.DefaultProduceTopic(topic),
				kgo.RequiredAcks(kgo.AllISRAcks()),
				kgo.ProducerBatchCompression(kgo.ZstdCompression()),
			)
			for range 20 {
				err := cl.ProduceSync(t.Context(), &kgo.Record{Value: fmt.Appendf(nil, "%d", written)}).FirstErr()
				if err != nil {
					t.Fatalf("turn %d by way of %s: %v", turn, via.kind, err)
				}
				written++
			}
			cl.Close()
		}
		n := 0
		readTopic(t, home.Addr, topic, func(r *kgo.Record) {
			if string(r.Value) != fmt.Sprint(n) || r.Offset != int64(n) {
				t.Errorf("turn %d: %q at offset %d, want %d", turn, r.Value, r.Offset, n)
			}
			n++
		})
		if n != written {
			t.Errorf("turn %d: %d records, want %d", turn, n, written)
		}
	}
}

// TestOttlaBrokerJoinsKafka checks that a broker-only Ottla node can join an Apache Kafka cluster,
// for each Kafka release with which it negotiates versions.
func TestOttlaBrokerJoinsKafka(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("the guest is Ottla's here")
	}
	for _, release := range []struct{ version, quorum string }{
		{"3.9.1", staticQuorum}, {"4.2.0", dynamicQuorum}, {serverVersion, dynamicQuorum},
	} {
		t.Run(release.version, func(t *testing.T) { joinKafka(t, newKafkaRelease(t, release.version, release.quorum)) })
	}
}

func joinKafka(t *testing.T, home *broker) {
	guest := newGuestOf(t, home, "ottla", 2)
	forwardedVersionsMatch(t, home, guest)
	guest.create(t, "shared", []int32{2, 1}, []int32{1, 2})
	for _, via := range []*broker{home, guest} {
		cl := newClient(t, via.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic("shared"))
		for p := range int32(2) {
			err := cl.ProduceSync(t.Context(), &kgo.Record{
				Partition: p,
				Value:     fmt.Appendf(nil, "%s %d", via.kind, p),
			}).FirstErr()
			if err != nil {
				t.Fatalf("partition %d by way of %s: %v", p, via.kind, err)
			}
		}
		cl.Close()
	}
	if got := observers(t, guest); len(got) != 1 || got[0] != 2 {
		t.Errorf("DescribeQuorum by way of the guest: observers %v, want 2", got)
	}
	takeTurns(t, home, guest, 2)
	commitAcross(t, guest)
	guest.stop(t)
	wait.For(t, "the leaders to move", func() error { return leaders(home, "shared", map[int32]int32{0: 1, 1: 1}) })
	guest.start(t) // it resumes from its copy of the metadata log
	n := 0
	readTopic(t, guest.Addr, "shared", func(*kgo.Record) { n++ })
	if n != 4 {
		t.Errorf("%d records, want 4", n)
	}
	guest.stop(t)
	if got := unregister(t, home, 2); got != 0 {
		t.Errorf("unregistering the guest: %v", kerr.ErrorForCode(got))
	}
}

// forwardedVersionsMatch checks that a broker that has joined another release's cluster advertises
// no version of a forwarded API that the cluster's controller would reject.
func forwardedVersionsMatch(t *testing.T, home, guest *broker) {
	t.Helper()
	newest := func(b *broker) map[kmsg.Key]int16 {
		req := kmsg.NewPtrApiVersionsRequest()
		req.ClientSoftwareName = "compat"
		req.ClientSoftwareVersion = "1"
		out := map[kmsg.Key]int16{}
		for _, k := range ask[*kmsg.ApiVersionsResponse](t, b, req).ApiKeys {
			out[kmsg.Key(k.ApiKey)] = k.MaxVersion + 1 // 0 means not advertised
		}
		return out
	}
	want := newest(home)
	got := newest(guest)
	for _, key := range []kmsg.Key{
		kmsg.CreateTopics, kmsg.UpdateFeatures, kmsg.AlterPartitionAssignments, kmsg.AddRaftVoter,
		kmsg.UnregisterController,
	} {
		if got[key] != want[key] {
			t.Errorf("%s: the guest offers up to version %d, Apache Kafka up to %d",
				key.Name(), got[key]-1, want[key]-1)
		}
	}
}

// commitAcross commits transactions that span a partition on each of two brokers, using a
// coordinator on each broker in turn. Verification requests and transaction markers therefore
// travel in both directions.
func commitAcross(t *testing.T, guest *broker) {
	t.Helper()
	const (
		topic        = "across"
		transactions = 8
	)
	guest.create(t, topic, []int32{2}, []int32{1})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	coordinators := map[int32]bool{}
	for i := range transactions {
		id := fmt.Sprint("across-", i)
		cl := newClient(t, guest.Addr, kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.DefaultProduceTopic(topic))
		err := cl.BeginTransaction()
		if err == nil {
			err = cl.ProduceSync(ctx, &kgo.Record{Partition: 0}, &kgo.Record{Partition: 1}).FirstErr()
		}
		if err == nil {
			err = clienttest.End(ctx, cl, kgo.TryCommit)
		}
		cl.Close()
		if err != nil {
			t.Fatalf("transaction %s: %v", id, err)
		}
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorType = 1
		find.CoordinatorKeys = []string{id}
		coordinators[ask[*kmsg.FindCoordinatorResponse](t, guest, find).Coordinators[0].NodeID] = true
	}
	if !coordinators[1] || !coordinators[2] {
		t.Errorf("the transaction coordinators were on brokers %v, want on both", coordinators)
	}
	cl := newClient(t, guest.Addr, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.Close()
	for n := 0; n < 2*transactions; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d of %d committed records: %v", n, 2*transactions, err)
		}
		n += fetches.NumRecords()
	}
}
