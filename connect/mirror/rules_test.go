package mirror

import (
	"encoding/hex"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

// with returns base with more properties, given as name=value.
func with(base map[string]string, more ...string) map[string]string {
	props := maps.Clone(base)
	for _, pair := range more {
		name, value, _ := strings.Cut(pair, "=")
		props[name] = value
	}
	return props
}

func sourceEnv(t *testing.T, more ...string) connect.Env {
	return connecttest.Env(
		t,
		sourceProperties(),
		with(map[string]string{"source.cluster.alias": "a", "target.cluster.alias": "b"}, more...),
	)
}

func TestTopicSelectionAndNames(t *testing.T) {
	const identity = "replication.policy.class=" + identityPolicy
	const topics = "orders b.orders c.orders c.b.orders b. heartbeats c.heartbeats b.heartbeats b_x __x x.replica " +
		"mm2-offsets.c.internal c.checkpoints.internal app.internal"
	for _, c := range []struct{ props, want string }{
		{"", "a.orders a.c.orders a.b. a.heartbeats a.c.heartbeats a.b_x a.app.internal"},
		{"topics=orders,x.*", "a.orders a.heartbeats a.c.heartbeats"},
		{"topics= heartbeats.replication.enabled=false", ""},
		{
			"topics.blacklist=.*orders,b.*,app.* heartbeats.replication.enabled=false",
			"a.heartbeats a.c.heartbeats a.x.replica",
		},
		{"topics=b.* replication.policy.separator=_", "a_b.orders a_b. a_heartbeats a_b.heartbeats"},
		{"topics=.*orders source.cluster.alias= replication.policy.separator=", "orders b.orders c.orders c.b.orders"},
		{identity, "orders b.orders c.orders c.b.orders b. a.heartbeats a.c.heartbeats b_x app.internal"},
	} {
		cfg := sourceEnv(t, strings.Fields(c.props)...).Config
		p := newPolicy(cfg)
		var got []string
		for topic := range strings.FieldsSeq(topics) {
			if p.selector(cfg)(topic) {
				got = append(got, p.remote(topic))
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s:\n got %v\nwant %s", c.props, got, c.want)
		}
	}
	for props, want := range map[string]string{
		"":                               "a.checkpoints.internal mm2-offset-syncs.b.internal mm2-offset-syncs.a.internal",
		"replication.policy.separator=_": "a_checkpoints_internal mm2-offset-syncs_b_internal mm2-offset-syncs_a_internal",
		"replication.policy.separator=_ replication.policy.internal.topic.separator.enabled=false": "a.checkpoints.internal mm2-offset-syncs.b.internal mm2-offset-syncs.a.internal",
	} {
		p := newPolicy(sourceEnv(t, strings.Fields(props)...).Config)
		got := []string{p.checkpointsTopic(), p.syncsTopic(source), p.syncsTopic(target)}
		if strings.Join(got, " ") != want ||
			slices.ContainsFunc(got, func(name string) bool { return !p.isInternal(name) }) {
			t.Errorf("%s: got %v, want the internal topics %s", props, got, want)
		}
	}
}

// TestMirrorAgainstJava in internal/cli/services compares these formats with those of Kafka.
func TestRecordFormats(t *testing.T) {
	tp := topicPartition{Topic: "t", Partition: 2}
	key := checkpointKey{"g", topicPartition{Topic: "a.t", Partition: 2}}
	c := checkpoint{offsetSync{5, 3}, "m"}
	beatKey, beat := encodeHeartbeat("a", "b", 258)
	for want, got := range map[string][]byte{
		"0001 74 00000002":                               appendPartition(nil, tp),
		"0000000000000005 0000000000000003":              c.appendTo(nil),
		"0001 67 0003 612e74 00000002":                   key.encode(),
		"0000 0000000000000005 0000000000000003 0001 6d": c.encode(),
		"0001 61 0001 62":                                beatKey,
		"0000 0000000000000102":                          beat,
	} {
		if hex.EncodeToString(got) != strings.ReplaceAll(want, " ", "") {
			t.Errorf("got %x, want %s", got, want)
		}
	}
	if k, got, err := decodeCheckpoint(key.encode(), c.encode()); err != nil || k != key || *got != c {
		t.Errorf("decoded %v, %v, %v", k, got, err)
	}
	for n := range len(c.encode()) {
		if _, _, err := decodeCheckpoint(key.encode(), c.encode()[:n]); err == nil {
			t.Errorf("a checkpoint of %d bytes was accepted", n)
		}
		if _, _, err := decodeSync(appendPartition(nil, tp), c.encode()[:n]); (err == nil) != (n == 16) {
			t.Errorf("an offset sync of %d bytes: %v", n, err)
		}
	}
}

func TestNewTopicsMoveNoPartition(t *testing.T) {
	owners := func(topics map[string]int32) map[topicPartition]int {
		all := map[topicPartition]int{}
		for i, props := range assign(topics, 4) {
			for _, tp := range must(assignedPartitions(
				sourceEnv(t, taskPartitions+"="+props[taskPartitions]).Config,
			))(t) {
				all[tp] = i
			}
		}
		return all
	}
	before := owners(map[string]int32{"m-1": 4, "z": 1})
	after := owners(map[string]int32{"a": 1, "m-1": 5, "z": 1})
	if len(before) != 5 || len(after) != 7 || len(slices.Compact(slices.Sorted(maps.Values(before)))) != 4 {
		t.Fatalf("got %v and %v", before, after)
	}
	for tp, task := range before {
		if after[tp] != task {
			t.Errorf("%v moved from task %d to %d", tp, task, after[tp])
		}
	}
}

func TestResume(t *testing.T) {
	s := span{id: "new", start: 10, end: 30, readable: 25}
	for _, c := range []struct {
		stored       storedOffset
		reset        string
		next, missed int64
		gap          string
	}{
		{storedOffset{Offset: -1}, "earliest", 10, 0, ""},
		{storedOffset{Offset: -1}, "latest", 25, 0, ""},
		{storedOffset{Offset: 9}, "latest", 10, 0, ""},
		{storedOffset{Offset: 29, TopicID: "new"}, "earliest", 30, 0, ""},
		{storedOffset{Offset: -1, TopicID: "new"}, "earliest", 10, 10, "offsets 0 to 9 were deleted"},
		{storedOffset{Offset: 3}, "latest", 25, 21, "offsets 4 to 9 were deleted"},
		{storedOffset{Offset: 8}, "latest", 10, 0, "may have been only a transaction marker"},
		{storedOffset{Offset: 8, TopicID: "new"}, "earliest", 10, 1, "offsets 9 to 9 were deleted"},
		{storedOffset{Offset: 30}, "earliest", 10, 0, "recreated or its log was truncated"},
		{storedOffset{Offset: 40, TopicID: "new", LeaderEpoch: new(int32(2))}, "earliest", 41, 0, ""},
		{storedOffset{Offset: 40, LeaderEpoch: new(int32(2))}, "earliest", 10, 0, "recreated or its log was truncated"},
		{storedOffset{Offset: 15, TopicID: "old"}, "earliest", 10, 10, "ID changed from old to new"},
	} {
		next, missed, gap := positionOf(c.stored).resume(s, c.reset)
		if next != c.next || missed != c.missed || !strings.Contains(gap, c.gap) || (gap == "") != (c.gap == "") {
			t.Errorf("%+v: got %d, %d, %q", c, next, missed, gap)
		}
	}
}

// A model of a flow with gaps in both partitions, restarts that copy records again, and a group that
// is sometimes rewound. From a checkpoint on, the remote partition must have every record that the
// group has not consumed.
func TestTranslationIsNeverAhead(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		var q syncQueue
		var h history
		var last *checkpoint
		var next, end, downstream, group int64
		copied := map[int64]int64{} // the latest downstream offset by upstream offset
		for range 300 {
			for range r.IntN(40) {
				if _, exists := copied[next]; exists || next >= end && r.IntN(20) > 0 {
					downstream += 1 + r.Int64N(20)/19
					copied[next] = downstream
					q.add(offsetSync{next, downstream}, 10)
				}
				next++
				end = max(end, next)
			}
			for _, s := range q.take(r.IntN(3) == 0) {
				h = h.add(s)
			}
			switch r.IntN(30) {
			case 0:
				q = syncQueue{}
				next = max(0, next-r.Int64N(100))
			case 1:
				h = h[max(0, len(h)-1):] // a restart after compaction
			case 2:
				group = r.Int64N(group + 1)
			default:
				group += r.Int64N(end - group + 1)
			}
			c := h.next(last, group, "")
			if c == nil {
				continue
			}
			if last != nil && last.upstream <= group && c.downstream < last.downstream {
				t.Fatalf("seed %d: the checkpoint moved back from %v to %v", seed, last, c)
			}
			for u := group; u < end; u++ {
				// A record that is waiting to be copied again will follow the checkpoint too.
				if d, exists := copied[u]; exists && d < c.downstream && u < next {
					t.Fatalf("seed %d: the group is at %d, and %v skips record %d at %d", seed, group, c, u, d)
				}
			}
			last = c
		}
		if last == nil {
			t.Fatalf("seed %d: no checkpoint", seed)
		}
	}
}

func TestHistoryIsSmallAndPreciseNearTheEnd(t *testing.T) {
	const end = 10_000_000
	var h history
	for u := int64(0); u <= end; u += 100 {
		h = h.add(offsetSync{u, u})
	}
	if len(h) > maxHistory {
		t.Fatalf("%d syncs", len(h))
	}
	for lag := int64(1); lag < end; lag = lag*3/2 + 1 {
		if got, ok := h.translate(end - lag); !ok || got > end-lag || end-lag-got > 100+lag/2 {
			t.Errorf("a group with lag %d would read %d records again", lag, end-lag-got)
		}
	}
	// The remote topic is recreated: its offsets start again.
	old := &checkpoint{offsetSync: offsetSync{end, end}}
	h = h.add(offsetSync{end + 1, 0})
	if c := h.next(old, end, ""); c != nil {
		t.Errorf("checkpoint %v refers to the deleted topic", c)
	}
	if c := h.next(old, end+2, ""); c == nil || c.downstream != 1 {
		t.Errorf("got checkpoint %v, want offset 1", c)
	}
}

func TestConfigChanges(t *testing.T) {
	entry := func(name, value string, from kmsg.ConfigSource) configEntry {
		return configEntry{Name: name, Value: &value, Source: from}
	}
	const (
		topic    = kmsg.ConfigSourceDynamicTopicConfig
		standard = kmsg.ConfigSourceDefaultConfig
	)
	from := []configEntry{
		entry("same", "1", topic),
		entry("changed", "2", topic),
		entry("removed", "3", standard),
		entry("default", "4", standard),
		entry("static", "5", kmsg.ConfigSourceStaticBrokerConfig),
		entry("dynamic", "6", kmsg.ConfigSourceDynamicDefaultBrokerConfig),
		entry("min.insync.replicas", "7", topic),
	}
	remote := []configEntry{
		entry("same", "1", topic),
		entry("changed", "0", topic),
		entry("removed", "0", topic),
		entry("static", "0", topic),
	}
	for props, want := range map[string]string{
		"":                                "changed=2 -removed dynamic=6",
		"use.defaults.from=source":        "changed=2 removed=3 default=4 dynamic=6",
		"config.properties.blacklist=.*d": "dynamic=6 min.insync.replicas=7",
	} {
		var got []string
		for _, c := range newConfigRule(sourceEnv(t, strings.Fields(props)...).Config).changes(from, remote) {
			if c.Op == kmsg.IncrementalAlterConfigOpDelete {
				got = append(got, "-"+c.Name)
			} else {
				got = append(got, c.Name+"="+*c.Value)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", props, got, want)
		}
	}
}

func TestCopiesKeepRecordsAsLongAsTheirSource(t *testing.T) {
	entry := func(value string, from kmsg.ConfigSource) []configEntry {
		return []configEntry{{Name: "retention.ms", Value: &value, Source: from}}
	}
	forEver := entry("-1", kmsg.ConfigSourceStaticBrokerConfig)
	week := entry("604800000", kmsg.ConfigSourceDefaultConfig)
	for name, c := range map[string]struct {
		props        []string
		from, remote []configEntry
		want         string
	}{
		"a new copy":       {from: forEver, want: "-1"},
		"an existing copy": {from: forEver, remote: week, want: "-1"},
		"a synced copy":    {from: forEver, remote: entry("-1", kmsg.ConfigSourceDynamicTopicConfig)},
		"a shorter default": {
			from:   week,
			remote: entry("1", kmsg.ConfigSourceStaticBrokerConfig),
			want:   "604800000",
		},
		"the same default":   {from: week, remote: week},
		"a new default copy": {from: week},
		"the source's defaults": {
			props:  []string{"use.defaults.from=source"},
			from:   forEver,
			remote: week,
			want:   "-1",
		},
		"the target's, by order": {props: []string{"use.defaults.from=target"}, from: forEver, remote: week},
		"an excluded config":     {props: []string{"config.properties.exclude=ret.*"}, from: forEver, remote: week},
	} {
		got := ""
		for _, change := range newConfigRule(sourceEnv(t, c.props...).Config).changes(c.from, c.remote) {
			got += *change.Value
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestClientPropertiesAreLayered(t *testing.T) {
	f := newFlow(sourceEnv(
		t,
		"source.cluster.bootstrap.servers=s:1",
		"source.cluster.sasl.mechanism=cluster",
		"source.cluster.ssl.protocol=cluster",
		"consumer.sasl.mechanism=kind",
		"consumer.security.protocol=kind",
		"source.consumer.security.protocol=side",
		"target.consumer.sasl.mechanism=other",
	))
	got := fmt.Sprint(f.connection("source.cluster.", "consumer.", "source.consumer."))
	want := "map[bootstrap.servers:s:1 sasl.mechanism:kind security.protocol:side ssl.protocol:cluster]"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCheckOffset(t *testing.T) {
	const partition = `{"cluster":"a","topic":"t","partition":0}`
	for _, c := range []struct {
		partition, offset string
		valid             bool
	}{
		{partition, `{"offset":7}`, true},
		{partition, `{"offset":-1,"topic_id":"x"}`, true},
		{`{"garbage":1}`, `null`, true},
		{partition, `{"offset":-1}`, false},
		{partition, `{"offset":"7"}`, false},
		{partition, `{"position":7}`, false},
		{`{"cluster":"a","topic":"t","partition":"0"}`, `{"offset":7}`, false},
		{`{"topic":"t","partition":0}`, `{"offset":7}`, false},
	} {
		err := Plugins().Connectors[0].CheckOffset(connect.Config{}, []byte(c.partition), []byte(c.offset))
		if (err == nil) != c.valid {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
