package controller

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func cluster(b *testing.B, brokers, topics, partitions int) *world {
	b.Helper()
	w := newWorld(Config{})
	w.play(b, "activate")
	for id := 1; id <= brokers; id++ {
		w.play(b, fmt.Sprint("register ", id))
		w.play(b, fmt.Sprint("beat ", id))
	}
	for i := range topics {
		w.play(b, fmt.Sprintf("create topic-%d partitions=%d rf=3", i, partitions))
	}
	return w
}

// BenchmarkHeartbeat measures a broker heartbeat in a cluster of 50,000 partitions.
func BenchmarkHeartbeat(b *testing.B) {
	w := cluster(b, 5, 50, 1000)
	_, a := parse("beat 1")
	req := w.heartbeat(a)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := w.c.Handle(w.env(), req, Requester{}); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkFence measures fencing one of five brokers, with 50,000 partitions of three replicas
// each.
func BenchmarkFence(b *testing.B) {
	w := cluster(b, 5, 50, 1000)
	_, a := parse("beat 1 fence")
	req := w.heartbeat(a)
	b.ReportAllocs()
	for b.Loop() {
		r, err := w.c.Handle(w.env(), req, Requester{})
		if err != nil || len(r.Records) < 20000 {
			b.Fatal(len(r.Records), err)
		}
	}
}

// BenchmarkCreate measures creating a topic of 1,000 partitions in a cluster that has 50,000.
func BenchmarkCreate(b *testing.B) {
	w := cluster(b, 5, 50, 1000)
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic = "new"
	topic.NumPartitions = 1000
	topic.ReplicationFactor = 3
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version = 7
	req.Topics = append(req.Topics, topic)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := w.c.Handle(w.env(), req, Requester{}); err != nil {
			b.Fatal(err)
		}
	}
}
