package compat_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The expected output of every client for each scenario: group membership, a static member that
// leaves and rejoins, seeking by timestamp, errors 10 (MESSAGE_TOO_LARGE) and 38
// (INVALID_REPLICATION_FACTOR), an out-of-range offset, and creating and deleting topics and
// groups.
const (
	groupScenario = `alone: a=6
two: a=3 b=3
one left: a=6
another: c=6
read 60 60 0 True
`
	staticStory = `a static one: c=3 s=3
it comes back: c=3 s=3
with the same: True nobody else saw it: True
`
	timesStory = "4 r4 None\n"
	errorStory = `too large 10
too many replicas 38
no more there r5
`
	adminStory = `create True
again False
partitions 3
group True Empty
forget True False
delete True
gone
`
)

// Every client runs the same scenarios in its own language: a group in each supported protocol,
// whose dynamic and static members join, leave, commit and resume; seeking by timestamp and offset;
// broker errors; and creating, describing and deleting topics and groups.
func TestLanguages(t *testing.T) {
	setUp(t)
	t.Parallel()
	b := newBroker(t, fastGroupSettings...)
	b.createTopic(t, "times", 1, "retention.ms=-1") // disable retention, because the topic's timestamps are in 1970
	b.createTopic(t, "trimmed", 1, "retention.ms=-1")
	b.createTopic(t, "small", 1, "max.message.bytes=1000")
	cl := newClient(t, b.Addr)
	for _, topic := range []string{"times", "trimmed"} {
		for i := range 10 {
			r := &kgo.Record{
				Topic:     topic,
				Timestamp: time.UnixMilli(int64(1000 + 10*i)),
				Value:     fmt.Appendf(nil, "r%d", i),
			}
			if err := cl.ProduceSync(context.Background(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	var first kadm.Offsets
	first.AddOffset("trimmed", 0, 5, -1)
	gone, err := kadm.NewClient(cl).DeleteRecords(context.Background(), first)
	if err := errors.Join(err, gone.Error()); err != nil {
		t.Fatal(err)
	}
	awaitCoordinators(t, cl)
	cl.Close()
	t.Run("each", func(t *testing.T) {
		group := subtests(t, 2*clientsAtOnce) // run more subtests at once than usual, because group members mostly wait for rebalances
		defer group.wait()
		for _, l := range tested(t) {
			group.run(l.topic(), func(t *testing.T) { l.runScenarios(t, b) })
		}
	})
	b.stop(t)
}

// runScenarios runs all scenarios with one library.
func (l library) runScenarios(t *testing.T, b *broker) {
	told := func(want string, args ...string) string {
		t.Helper()
		if d := difference(l.run(t, args...), want); d != "" {
			return strings.Join(args, " ") + ": " + d
		}
		return ""
	}
	protocols := strings.Fields(l.groups)
	for _, protocol := range protocols {
		group := l.topic() + "-" + protocol
		sixParts(t, b, group)
		tale := groupScenario
		if l.has(static) {
			tale += staticStory
		}
		if d := told(tale, "group", b.Addr, group, group, protocol); d != "" {
			t.Error(d)
		}
	}
	if t.Failed() {
		return
	}
	l.can(groups, strings.Join(protocols, ", "))
	l.can(static, map[bool]string{true: "yes", false: "none"}[l.has(static)])
	l.try(t, seek, func() string { return told(timesStory, "times", b.Addr, "times") })
	l.try(t, refusals, func() string { return told(errorStory, "errors", b.Addr, "small", "trimmed") })
	l.try(t, admin, func() string {
		want := adminStory
		if strings.Contains(l.notes[admin], "cannot delete groups") {
			want = strings.Replace(want, "forget True False\n", "", 1)
		}
		return told(want, "admin", b.Addr, l.topic(), l.topic()+"-"+protocols[0])
	})
}

// sixParts creates a topic with six partitions and 60 distinct records.
func sixParts(t *testing.T, b *broker, topic string) {
	t.Helper()
	b.createTopic(t, topic, 6)
	cl := newClient(t, b.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	for i := range 60 {
		r := &kgo.Record{Topic: topic, Partition: int32(i % 6), Value: fmt.Appendf(nil, "value %02d", i)}
		if err := cl.ProduceSync(context.Background(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}
