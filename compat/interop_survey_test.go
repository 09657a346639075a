package compat_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// A survey is a text description of all of a broker's data that clients can observe. It has one
// section for each topic, one for groups, and so on. Brokers with the same data produce the same
// survey.
type survey map[string]string

// takeSurvey queries all of a broker's data. It omits the sections for which the broker has no API.
func takeSurvey(t *testing.T, b *broker) survey {
	t.Helper()
	cl := newClient(t, b.Addr)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	awaitCoordinators(t, cl)
	adm := kadm.NewClient(cl)
	var topics kadm.TopicDetails
	wait.For(t, "the partitions", func() error { // partitions become available shortly after startup
		var err error
		if topics, err = adm.ListTopics(ctx); err != nil {
			return err
		}
		for _, d := range topics {
			if d.Err != nil {
				return d.Err
			}
			for _, p := range d.Partitions {
				if p.Err != nil || p.Leader < 0 {
					return fmt.Errorf("%s-%d: leader %d, %w", d.Topic, p.Partition, p.Leader, p.Err)
				}
			}
		}
		return nil
	})
	s := survey{}
	for _, d := range topics.Sorted() {
		s["topic "+d.Topic] = surveyTopic(ctx, t, adm, b.Addr, d)
	}
	s["groups"] = surveyGroups(ctx, t, adm, b.offers(t, kmsg.ConsumerGroupHeartbeat))
	surveyRest(ctx, cl, adm, s)
	return s
}

// surveyTopic describes a topic's ID, config overrides and records.
func surveyTopic(ctx context.Context, t *testing.T, adm *kadm.Client, addr string, d kadm.TopicDetail) string {
	t.Helper()
	var text strings.Builder
	fmt.Fprintf(&text, "id %s, %d partitions\n", d.ID, len(d.Partitions))
	configs, err := adm.DescribeTopicConfigs(ctx, d.Topic)
	if err != nil {
		t.Fatal(err)
	}
	slices.SortFunc(configs[0].Configs, func(a, b kadm.Config) int { return strings.Compare(a.Key, b.Key) })
	for _, c := range configs[0].Configs {
		if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
			fmt.Fprintf(&text, "config %s=%s\n", c.Key, c.MaybeValue())
		}
	}
	epochs := map[int32]bool{}
	for _, committed := range []bool{false, true} {
		var starts, ends kadm.ListedOffsets
		wait.For(t, "the offsets", func() error {
			if starts, err = adm.ListStartOffsets(ctx, d.Topic); err == nil {
				err = starts.Error()
			}
			if err != nil {
				return err
			}
			if committed {
				ends, err = adm.ListCommittedOffsets(ctx, d.Topic)
			} else {
				ends, err = adm.ListEndOffsets(ctx, d.Topic)
			}
			if err != nil {
				return err
			}
			return ends.Error()
		})
		for _, p := range d.Partitions.Sorted() {
			start, _ := starts.Lookup(d.Topic, p.Partition)
			end, _ := ends.Lookup(d.Topic, p.Partition)
			fmt.Fprintf(&text, "committed=%t partition %d: [%d, %d)\n",
				committed, p.Partition, start.Offset, end.Offset)
			for _, r := range readAll(t, addr, d.Topic, p.Partition, start.Offset, end.Offset, committed) {
				epochs[r.LeaderEpoch] = true
				fmt.Fprintf(&text, "  epoch %d attributes %s %s", r.LeaderEpoch, attributes(r), recordLine(r, r.Offset))
			}
		}
	}
	if !strings.HasPrefix(d.Topic, "__") {
		surveyTimes(ctx, t, adm, d, &text)
	}
	surveyEpochs(ctx, t, adm, d, slices.Sorted(maps.Keys(epochs)), &text)
	return text.String()
}

func attributes(r *kgo.Record) string {
	a := r.Attrs
	return fmt.Sprintf("codec=%d,times=%d,txn=%t,control=%t",
		a.CompressionType(), a.TimestampType(), a.IsTransactional(), a.IsControl())
}

// surveyTimes looks up offsets by timestamp, within and beyond the range of interopTime.
func surveyTimes(ctx context.Context, t *testing.T, adm *kadm.Client, d kadm.TopicDetail, text *strings.Builder) {
	t.Helper()
	at := []int64{-3, 0} // -3 requests the offset of the largest timestamp
	for i := range 8 {
		at = append(at, interopTime(i*40).UnixMilli(), interopTime(i*40).UnixMilli()+1)
	}
	for _, ms := range at {
		found, err := adm.ListOffsetsAfterMilli(ctx, ms, d.Topic)
		if ms == -3 {
			found, err = adm.ListMaxTimestampOffsets(ctx, d.Topic)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range found.Offsets()[d.Topic] {
			l, _ := found.Lookup(d.Topic, o.Partition)
			fmt.Fprintf(text, "time %d partition %d: offset %d of time %d, %v\n",
				ms, o.Partition, l.Offset, l.Timestamp, l.Err)
		}
	}
	lines := strings.Split(text.String(), "\n")
	at0 := len(lines) - 1 - len(at)*len(d.Partitions)
	slices.Sort(lines[max(at0, 0) : len(lines)-1]) // sort the lines, which were added in map iteration order
	text.Reset()
	text.WriteString(strings.Join(lines, "\n"))
}

// surveyEpochs queries the end offset of each leader epoch that has records.
func surveyEpochs(
	ctx context.Context, t *testing.T, adm *kadm.Client, d kadm.TopicDetail, epochs []int32, text *strings.Builder,
) {
	t.Helper()
	for _, epoch := range epochs {
		req := kadm.OffsetForLeaderEpochRequest{}
		for _, p := range d.Partitions.Sorted() {
			req.Add(d.Topic, p.Partition, epoch)
		}
		resp, err := adm.OffsetForLeaderEpoch(ctx, req)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range d.Partitions.Sorted() {
			e := resp[d.Topic][p.Partition]
			fmt.Fprintf(text, "epoch %d partition %d: ends at %d\n", epoch, p.Partition, e.EndOffset)
		}
	}
}

// readAll reads a partition's records between two offsets, including transaction markers.
func readAll(t *testing.T, addr, topic string, partition int32, start, end int64, committed bool) []*kgo.Record {
	t.Helper()
	if start >= end {
		return nil
	}
	level := kgo.ReadUncommitted()
	if committed {
		level = kgo.ReadCommitted()
	}
	cl := newClient(
		t,
		addr,
		kgo.FetchIsolationLevel(level),
		kgo.KeepControlRecords(),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(start)}}),
	)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var all []*kgo.Record
	for ctx.Err() == nil {
		fetches := cl.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			if ctx.Err() == nil {
				t.Fatalf("reading %s-%d: %v", topic, partition, e.Err)
			}
		}
		all = append(all, fetches.Records()...)
		if n := len(all); n > 0 && all[n-1].Offset >= end-1 {
			return all
		}
	}
	t.Fatalf("%s-%d has offsets [%d, %d), read in a minute are %d records", topic, partition, start, end, len(all))
	return nil
}

// surveyGroups describes the groups' states and committed offsets. A broker without the consumer
// protocol keeps such groups' offsets, but not their type or state.
func surveyGroups(ctx context.Context, t *testing.T, adm *kadm.Client, modern bool) string {
	t.Helper()
	var text strings.Builder
	wait.For(t, "the groups", func() error {
		text.Reset()
		list, err := adm.ListGroups(ctx)
		if err != nil {
			return err
		}
		for _, g := range list.Sorted() {
			offsets, err := adm.FetchOffsets(ctx, g.Group)
			if err == nil {
				err = offsets.Error()
			}
			if err != nil {
				return err
			}
			if g.Group == "modern" && !modern {
				g.ProtocolType = "consumer"
			}
			fmt.Fprintf(&text, "group %s: %s %s\n", g.Group, g.ProtocolType, g.State)
			for _, o := range offsets.Sorted() {
				fmt.Fprintf(&text, "  %s-%d: %d of epoch %d, %q\n",
					o.Topic, o.Partition, o.At, o.LeaderEpoch, o.Metadata)
			}
		}
		return nil
	})
	return text.String()
}

// surveyRest describes the remaining broker state, which is read through APIs that not every broker
// supports.
func surveyRest(ctx context.Context, cl *kgo.Client, adm *kadm.Client, s survey) {
	if users, err := adm.DescribeUserSCRAMs(ctx); err == nil {
		var text strings.Builder
		for _, u := range users.Sorted() {
			fmt.Fprintf(&text, "%s %v\n", u.User, u.CredInfos)
		}
		s["users"] = text.String()
	}
	if quotas, err := adm.DescribeClientQuotas(ctx, false, nil); err == nil {
		var text []string
		for _, q := range quotas {
			text = append(text, fmt.Sprint(q))
		}
		slices.Sort(text)
		s["quotas"] = strings.Join(text, "\n")
	}
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, cl)
	if err == nil {
		var text []string
		for _, f := range resp.FinalizedFeatures {
			if f.Name == "kraft.version" { // internal to the quorum; Kafka reports it, Ottla does not
				continue
			}
			text = append(text, fmt.Sprint(f.Name, "=", f.MaxVersionLevel))
		}
		slices.Sort(text)
		s["features"] = strings.Join(text, "\n")
	}
}

// mustEqual fails the test if two surveys differ in a section that both contain.
func (s survey) mustEqual(t *testing.T, what string, want survey) {
	t.Helper()
	var only []string
	for _, name := range slices.Sorted(maps.Keys(want)) {
		got, ok := s[name]
		if !ok {
			if strings.HasPrefix(name, "topic ") || name == "groups" {
				t.Errorf("%s: %s is gone", what, name)
			}
			only = append(only, name)
			continue
		}
		if name == "topic __transaction_state" || name == "topic __consumer_offsets" {
			continue // the coordinators write to their topics during startup, so this section may differ
		}
		if d := difference(got, want[name]); d != "" {
			t.Errorf("%s: %s: %s", what, name, d)
		}
	}
	for name := range s {
		if _, ok := want[name]; !ok && strings.HasPrefix(name, "topic ") {
			t.Errorf("%s: %s has appeared", what, name)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
	t.Logf("%s: %d sections are equal, not comparable: %q", what, len(want)-len(only), only)
}
