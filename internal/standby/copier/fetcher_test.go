package copier

import (
	"testing"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/wakeup"
)

func TestPartitionThatReturnsToABacklogIsQueuedOnce(t *testing.T) {
	n := &fetcher{kind: backlog, wake: wakeup.New(), parts: map[model.TopicPartition]*partition{}}
	p := &partition{}
	p.local = &broker.Partition{Topic: &broker.Topic{Name: "t"}}
	n.add(p)
	n.admit()
	n.release(p) // its check has failed, and it is due again before the fetcher has looked up the broker
	n.add(p)
	n.admit()
	if len(n.queue) != 1 {
		t.Errorf("the queue has %d entries, want 1", len(n.queue))
	}
}
