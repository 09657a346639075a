package compat_test

import (
	"testing"

	reader "ottla.dev/ottla/internal/client/fetch"
)

// Clean elections lose no record, repeat none, and are not taken for a truncation.
func (c *readerCluster) testLeaderChanges(t *testing.T) {
	topic := c.topic(t, "").create(t, []int32{2, 3})
	topic.write(t, "a")
	readers := topic.open(t, reader.At(0))
	readers.expect(t, "0=a", 1)
	lagging := topic.open(t, reader.At(0))
	lagging.expect(t, "0=a", 1)
	committed := readers[0].position

	topic.moveLeader(t, 3, 2)
	topic.write(t, "b")
	readers.expect(t, "1=b", 2)

	// This epoch gets no record. A tool that resets a group to the end of the log commits it anyway.
	emptyEpoch := topic.moveLeader(t, 2, 3)
	topic.moveLeader(t, 3, 2)
	topic.write(t, "c")
	readers.expect(t, "2=c", 3)
	topic.open(t, reader.Position{Offset: 2, Epoch: emptyEpoch}).expect(t, "2=c", 3)

	topic.moveLeader(t, 1) // a new replica, which has copied the log
	topic.write(t, "d")
	readers.expect(t, "3=d", 4)
	lagging.expect(t, "1=b 2=c 3=d", 4)
	topic.open(t, committed).expect(t, "1=b 2=c 3=d", 4)
}

func (c *readerCluster) testBrokerDown(t *testing.T) {
	alone := c.topic(t, "").create(t, []int32{2})
	elsewhere := alone.withPartition(1).add(t, 1)
	replicated := c.topic(t, "replicated").create(t, []int32{2, 3})
	alone.write(t, "a")
	replicated.write(t, "a")
	waiting := alone.open(t, reader.At(0))
	waiting.expect(t, "0=a", 1)
	failingOver := replicated.open(t, reader.At(0))
	failingOver.expect(t, "0=a", 1)

	// A dead broker delays no other partition, also while the metadata still names it.
	c.nodes[2].Kill()
	elsewhere.write(t, "b")
	alone.expectFollowed(t, reader.Config{}, func() { elsewhere.write(t, "c") }, "", "0=b 1=c")

	replicated.awaitISR(t, 3)
	replicated.write(t, "b")
	failingOver.expect(t, "1=b", 2)

	// Without a leader there are only retriable errors.
	alone.awaitState(t, func(s partitionState) bool { return s.Leader == reader.NoLeader })
	waiting.remembering(true).awaitStep(t, func(s readStep) bool { return s.err != nil })

	c.start(t, 2)
	alone.awaitISR(t, 2)
	alone.write(t, "b")
	waiting.expect(t, "1=b", 2)
}

// All cases share two unclean elections, because Apache Kafka takes seconds to restart. Each log has
// offsets 0 and 1 on both brokers. Then broker 2 leads alone, then broker 3, and then broker 2 again.
func (c *readerCluster) testUncleanElections(t *testing.T) {
	var topics []testTopic
	create := func(name string) testTopic {
		topic := c.topic(t, name).create(t, []int32{2, 3}, "unclean.leader.election.enable=true")
		topic.write(t, "a", "b")
		topics = append(topics, topic)
		return topic
	}
	awaitLeader := func(id int32) {
		for _, topic := range topics {
			topic.awaitISR(t, id)
		}
	}
	longer := create("longer")
	shorter := create("shorter")
	unwritten := create("unwritten")
	intact := create("intact")
	overwritten := create("overwritten")
	newEpoch := create("epoch")

	c.nodes[3].stop(t)
	awaitLeader(2)
	readers := map[testTopic]layerReaders{}
	for _, topic := range []testTopic{longer, shorter, unwritten} {
		topic.write(t, "lost", "lost")
		readers[topic] = topic.open(t, reader.At(0))
		readers[topic].expect(t, "0=a 1=b 2=lost 3=lost", 4)
	}
	committed := readers[longer][0].position
	// These start at the end of the log, so no batch shows them a leader epoch.
	idle := longer.open(t, reader.At(4)).remembering(true)
	idle.awaitStep(t, func(s readStep) bool { return s.fetched && s.err == nil })
	readers[intact] = intact.open(t, reader.At(0))
	readers[intact].expect(t, "0=a 1=b", 2)
	overwritten.write(t, "c", "d", "e")

	c.nodes[2].stop(t)
	c.start(t, 3)
	awaitLeader(3)
	longer.write(t, "x", "y", "z")
	shorter.write(t, "x")
	intact.write(t, "x")
	t.Run("NewLogLonger", func(t *testing.T) { readers[longer].expect(t, "truncated(4,2) 2=x 3=y 4=z", 5) })
	t.Run("NewLogShorter", func(t *testing.T) { readers[shorter].expect(t, "truncated(4,2) 2=x", 3) })
	t.Run("NoNewRecords", func(t *testing.T) { readers[unwritten].expect(t, "truncated(4,2)", 2) })
	t.Run("NothingLost", func(t *testing.T) { readers[intact].expect(t, "2=x", 3) })
	t.Run("NothingRead", func(t *testing.T) { idle.expect(t, "truncated(4,2-or-earlier) 2=x 3=y 4=z", 5) })
	t.Run("CommittedOffset", func(t *testing.T) {
		longer.open(t, committed).expect(t, "truncated(4,2) 2=x 3=y 4=z", 5)
		longer.open(t, reader.Position{Offset: 2, Epoch: committed.Epoch}).expect(t, "2=x 3=y 4=z", 5)
	})
	t.Run("Validate", func(t *testing.T) { longer.expectValidated(t, committed, "truncated(4,2)", 2) })

	// Broker 2 never gets the epoch of these records.
	for _, topic := range []testTopic{overwritten, newEpoch} {
		topic.write(t, "lost", "lost")
		readers[topic] = topic.open(t, reader.At(0))
		readers[topic].expect(t, "0=a 1=b 2=lost 3=lost", 4)
	}
	c.nodes[3].stop(t)
	c.start(t, 2)
	awaitLeader(2)
	newEpoch.write(t, "x", "y", "z")
	t.Run("UnknownEpoch", func(t *testing.T) {
		readers[newEpoch].remembering(true).expect(t, "truncated(4,2) 2=x 3=y 4=z", 5)
		readers[newEpoch].remembering(false).expect(t, "truncated(4,2-or-earlier) 2=x 3=y 4=z", 5)
	})
	// The leader's older epoch ends after the position, so its end offset alone shows no truncation.
	t.Run("OlderEpochLonger", func(t *testing.T) {
		readers[overwritten].remembering(true).expect(t, "truncated(4,2) 2=c 3=d 4=e", 5)
		readers[overwritten].remembering(false).expect(t, "truncated(4,3-or-earlier) 3=d 4=e", 5)
	})
}

// expectValidated checks the error of Cluster.Validate, and that the returned cursor is valid.
func (p testTopic) expectValidated(t *testing.T, from reader.Position, want string, offset int64) {
	t.Helper()
	state := p.awaitState(t, func(s partitionState) bool { return s.Leader >= 0 })
	leader := reader.Leader{ID: state.Leader, Epoch: state.LeaderEpoch}
	cluster := reader.Via(p.client(t))
	cursor, err := cluster.Validate(t.Context(), leader, reader.NewCursor(p.name, state.topicID, p.partition, from))
	if err == nil || showReadError(err) != want {
		t.Fatalf("got error %v, want %s", err, want)
	}
	cursor, err = cluster.Validate(t.Context(), leader, cursor)
	if err != nil || cursor.Position().Offset != offset {
		t.Errorf("the second time: got %+v and error %v, want offset %d", cursor.Position(), err, offset)
	}
}
