package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

const idlePartitions = 50

// idleFollower plays broker 2, with a pipeline whose partitions are all idle. Partition 0 has one record.
type idleFollower struct {
	*fixture
	first *broker.Partition
	req   *kmsg.FetchRequest // the next request
}

func withIdleFollower(t *testing.T, run func(*testing.T, *idleFollower)) {
	synctest.Test(t, func(t *testing.T) {
		f := &idleFollower{fixture: newFixture(t, "t", nil, 1, 2), req: kmsg.NewPtrFetchRequest()}
		f.first = f.b.Topic("t").Partition(0)
		f.req.SetVersion(17)
		f.req.ReplicaState.ID = 2
		f.req.ReplicaState.Epoch = 7
		f.req.MaxWaitMillis = 500
		f.req.UnknownTags.Set(ottlatag.FetchPipeline, nil)
		f.request(f.req)

		f.req.Topics = []kmsg.FetchRequestTopic{{TopicID: fixtureTopic}}
		for i := range int32(idlePartitions) {
			if i > 0 {
				f.apply(fixturePartition(i, 1, 2))
			}
			position := kmsg.NewFetchRequestTopicPartition()
			position.Partition = i
			position.CurrentLeaderEpoch = 0
			position.PartitionMaxBytes = 1 << 20
			f.req.Topics[0].Partitions = append(f.req.Topics[0].Partitions, position)
		}
		f.produce()
		f.round()
		ack := replication.Ack{Partition: f.first.ID(), Durable: 1}
		f.req.UnknownTags.Set(ottlatag.FetchPipeline, ack.AppendTo(nil))
		f.settle()
		run(t, f)
	})
}

func (f *idleFollower) produce() {
	b := batch.NewCodecs().NewBuilder(batch.Plain(0, model.NoEpoch))
	b.Add(time.Now().UnixMilli(), nil, []byte("x"))
	records, err := b.Build()
	if err != nil {
		f.t.Fatal(err)
	}
	topics := []kmsg.ProduceRequestTopic{
		{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
	}
	f.request(&kmsg.ProduceRequest{Version: 12, Acks: 1, TimeoutMillis: 1000, Topics: topics})
	synctest.Wait()
}

// round sends a request. It returns the partitions of the response, and how many the leader had to confirm or read.
func (f *idleFollower) round() (news []kmsg.FetchResponseTopicPartition, visits int) {
	p := f.conn.State.(*peer).pipeline
	count := func() {
		synctest.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		visits = max(visits, len(p.active), len(p.changed))
	}
	count()
	var resp kmsg.Response
	done := make(chan struct{})
	go func() {
		defer close(done)
		resp = f.request(f.req)
	}()
	count()
	<-done
	f.req.Topics = nil
	f.req.UnknownTags.Set(ottlatag.FetchPipeline, nil)
	for _, topic := range resp.(*kmsg.FetchResponse).Topics {
		news = append(news, topic.Partitions...)
	}
	return news, visits
}

func (f *idleFollower) settle() {
	for range 3 {
		f.round()
	}
}

func (f *idleFollower) wantVisits(want int) {
	f.t.Helper()
	if _, got := f.round(); got != want {
		f.t.Errorf("a round visits %d of %d partitions, want %d", got, idlePartitions, want)
	}
}

func TestAPipelineVisitsOnlyTheActivePartitions(t *testing.T) {
	withIdleFollower(t, func(_ *testing.T, f *idleFollower) {
		f.wantVisits(0)
		f.produce()
		f.settle()
		f.wantVisits(1) // until the acknowledgement
		ack := replication.Ack{Partition: f.first.ID(), Durable: 2}
		f.req.UnknownTags.Set(ottlatag.FetchPipeline, ack.AppendTo(nil))
		f.settle()
		f.wantVisits(0)

		f.req.ReplicaState.Epoch++
		f.wantVisits(idlePartitions)
		f.wantVisits(0)
	})
}

func TestAPipelineCorrectsALateRequestOfAnEarlierConnection(t *testing.T) {
	withIdleFollower(t, func(_ *testing.T, f *idleFollower) {
		late := broker.Read{Replica: 2, Broker: model.BrokerEpoch(f.req.ReplicaState.Epoch), Offset: 0}
		f.first.Confirm(&late, time.Now())
		f.wantVisits(1)
		f.settle()
		f.wantVisits(0)
	})
}

func TestAnIdleFollowerLearnsOfANewLogStartOffset(t *testing.T) {
	const start = model.Offset(1)
	requested := destructive.Cause{Kind: destructive.DeleteRecords}
	for name, raise := range map[string]func(*idleFollower) error{
		"with a notification": func(f *idleFollower) error { return f.first.RaiseStart(start, requested) },
		"without": func(f *idleFollower) error {
			defer time.Sleep(sweepEvery)
			return f.first.Log().RaiseStart(start, requested)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withIdleFollower(t, func(t *testing.T, f *idleFollower) {
				if err := raise(f); err != nil {
					t.Fatal(err)
				}
				if news, _ := f.round(); len(news) != 1 || model.Offset(news[0].LogStartOffset) != start {
					t.Errorf("the next response has %+v", news)
				}
			})
		})
	}
}
