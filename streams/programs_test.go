package streams_test

import (
	"maps"
	"strings"
	"time"

	"ottla.dev/ottla/streams"
)

// These are the programs of compat/streamsdsl/Oracle.java, under the same names.

type (
	builder = *streams.Builder
	stream  = streams.Stream[string, string]
	table   = streams.Table[string, string]
	record  = streams.Record[string, string]
)

const (
	ms      = time.Millisecond
	size    = 10 * ms
	grace   = 5 * ms
	gap     = 4 * ms
	history = 12 * ms
)

func text(name string) streams.Topic[string, string] {
	return streams.NewTopic(name, streams.String, streams.String)
}

func numbers(name string) streams.Topic[string, int64] {
	return streams.NewTopic(name, streams.String, streams.Int64)
}

func left(b builder) stream                 { return streams.From(b, text("l")) }
func right(b builder) stream                { return streams.From(b, text("r")) }
func tableOf(b builder, topic string) table { return streams.TableOf(b, text(topic)) }
func versioned(b builder, topic string) table {
	return streams.VersionedTableOf(b, text(topic), history)
}

func concat(a, b string) string { return (a + b)[max(0, len(a)+len(b)-8):] }
func letter(_, v string) string { return v[:1] }
func low(_, v string) bool      { return v[len(v)-1] < '6' }
func shout(v string) string     { return v + "!" }
func chars(v string) []string   { return strings.Split(v, "") }
func plus(a, v string) string   { return concat(a, "+"+v) }
func minus(a, v string) string  { return concat(a, "~"+v) }

func outerPair(a, b *string) string {
	show := func(s *string) string {
		if s == nil {
			return "_"
		}
		return *s
	}
	return show(a) + "+" + show(b)
}

func leftPair(a string, b *string) string { return outerPair(&a, b) }
func pair(a, b string) string             { return outerPair(&a, &b) }

func programs() map[string]func(builder) {
	all := statelessPrograms()
	maps.Copy(all, aggregationPrograms())
	maps.Copy(all, windowPrograms())
	maps.Copy(all, joinPrograms())
	return all
}

func statelessPrograms() map[string]func(builder) {
	o := text("o")
	return map[string]func(builder){
		"filter-map-values": func(b builder) { streams.MapValues(left(b).Filter(low), shout).To(o) },
		"map": func(b builder) {
			streams.Map(left(b), func(k, v string) (string, string) { return v, k + "!" }).To(o)
		},
		"flat-map": func(b builder) {
			streams.FlatMap(left(b), func(k, v string, emit func(string, string)) {
				if low(k, v) {
					emit(v, "1")
					emit(v[:1], "2")
				}
			}).To(o)
		},
		"flat-map-values":        func(b builder) { streams.FlatMapValues(left(b), chars).To(o) },
		"select-key-repartition": func(b builder) { streams.SelectKey(left(b), letter).Repartition("p", 0).To(o) },
		"branch-merge": func(b builder) {
			matching, rest := left(b).Branch(low)
			streams.MapValues(matching, shout).Merge(rest).To(o)
		},
		"diamond": func(b builder) {
			s := left(b).DropTombstones()
			streams.FlatMapValues(s, chars).Merge(streams.MapValues(s, shout)).To(o)
		},
		"merge": func(b builder) { left(b).Merge(right(b)).To(o) },
		"table-filter-map-values": func(b builder) {
			streams.MapTableValues(tableOf(b, "l").Filter(low), shout).Stream().To(o)
		},
		"to-table":  func(b builder) { streams.SelectKey(left(b), letter).ToTable("t").Stream().To(o) },
		"versioned": func(b builder) { versioned(b, "l").Stream().To(o) },
		"process":   func(b builder) { batcher(left(b)).To(o) },
	}
}

func batcher(s stream) stream {
	store := streams.NewStore("s", streams.String, streams.String)
	return streams.Process(s, "batcher", func(c *streams.Context[string, string]) func(record) error {
		last := store.Open(c)
		c.Every(size, func(time.Time) error {
			return last.Scan(func(k, v string) bool {
				c.Forward(record{Key: k, Value: v})
				return last.Delete(k) == nil
			})
		})
		return func(r record) error {
			if r.NullKey {
				return nil
			}
			var before, now *string
			if v, found, err := last.Get(r.Key); err != nil {
				return err
			} else if found {
				before = &v
			}
			if !r.Tombstone {
				now = &r.Value
			}
			c.Forward(record{Key: r.Key, Value: outerPair(before, now)})
			if r.Tombstone {
				return last.Delete(r.Key)
			}
			return last.Put(r.Key, r.Value)
		}
	}, store)
}

func cogroup(b builder) streams.Cogrouped[string, string] {
	return streams.Cogroup(left(b).GroupByKey(), func(a, v string) string { return concat(a, "l"+v) }).
		And(streams.Cogroup(right(b).GroupByKey(), func(a, v string) string { return concat(a, "r"+v) }))
}

func countByLetter(t table) {
	streams.GroupTableBy(t, "g", letter).Count("s").Stream().To(numbers("o"))
}

func aggregationPrograms() map[string]func(builder) {
	o := text("o")
	return map[string]func(builder){
		"count":  func(b builder) { left(b).GroupByKey().Count("s").Stream().To(numbers("o")) },
		"reduce": func(b builder) { left(b).GroupByKey().Reduce("s", concat).Stream().To(o) },
		"group-by-aggregate": func(b builder) {
			streams.Aggregate(streams.GroupBy(left(b), "g", letter), "s", concat).Stream().To(o)
		},
		"word-count": func(b builder) {
			streams.FlatMap(left(b), func(_, v string, emit func(string, string)) {
				emit(v[:1], v)
				emit(v[1:], v)
			}).GroupByKey().Count("s").Stream().To(numbers("o"))
		},
		"cogroup":     func(b builder) { cogroup(b).Aggregate("s").Stream().To(o) },
		"table-count": func(b builder) { countByLetter(tableOf(b, "l")) },
		"table-aggregate": func(b builder) {
			streams.AggregateTable(streams.GroupTableBy(tableOf(b, "l"), "g", letter), "s", plus, minus).Stream().To(o)
		},
		"table-reduce": func(b builder) {
			streams.GroupTableBy(tableOf(b, "l"), "g", letter).Reduce("s", plus, minus).Stream().To(o)
		},
		"versioned-count": func(b builder) { countByLetter(versioned(b, "l")) },
		"suppress":        func(b builder) { tableOf(b, "l").Suppress("q", grace).Stream().To(o) },
	}
}

func windowPrograms() map[string]func(builder) {
	timeKeys := streams.WindowedKeys(streams.String, size)
	sessionKeys := streams.SessionKeys(streams.String)
	toWindows := func(t streams.WindowedTable[string, string]) {
		streams.WindowedStream(t).To(streams.NewTopic("o", timeKeys, streams.String))
	}
	toSessions := func(t streams.WindowedTable[string, string]) {
		streams.WindowedStream(t).To(streams.NewTopic("o", sessionKeys, streams.String))
	}
	in := func(b builder, w streams.Windows) streams.WindowedTable[string, string] {
		return streams.AggregateWindows(left(b).GroupByKey().Window(w), "s", concat)
	}
	sessions := func(b builder) streams.GroupedSessions[string, string] {
		return left(b).GroupByKey().Sessions(streams.Session(gap, grace))
	}
	tumbling := streams.Tumbling(size, grace)
	hopping := streams.Hopping(size, 4*ms, grace)
	sliding := streams.Sliding(size, grace)
	return map[string]func(builder){
		"tumbling-count": func(b builder) {
			streams.WindowedStream(left(b).GroupByKey().Window(tumbling).Count("s")).
				To(streams.NewTopic("o", timeKeys, streams.Int64))
		},
		"tumbling-no-grace": func(b builder) {
			toWindows(left(b).GroupByKey().Window(streams.Tumbling(size, 0)).Reduce("s", concat))
		},
		"tumbling-final": func(b builder) { toWindows(in(b, tumbling).Final()) },
		"hopping":        func(b builder) { toWindows(in(b, hopping)) },
		"hopping-final":  func(b builder) { toWindows(in(b, hopping).Final()) },
		"sliding":        func(b builder) { toWindows(in(b, sliding)) },
		"sliding-final":  func(b builder) { toWindows(in(b, sliding).Final()) },
		"session": func(b builder) {
			toSessions(streams.AggregateSessions(sessions(b), "s", concat, concat))
		},
		"session-count": func(b builder) {
			counts := left(b).GroupByKey().Sessions(streams.Session(gap, 0)).Count("s")
			streams.WindowedStream(counts).To(streams.NewTopic("o", sessionKeys, streams.Int64))
		},
		"session-reduce": func(b builder) { toSessions(sessions(b).Reduce("s", concat)) },
		"session-final": func(b builder) {
			toSessions(streams.AggregateSessions(sessions(b), "s", concat, concat).Final())
		},
		"cogroup-tumbling": func(b builder) {
			toWindows(cogroup(b).AggregateWindows("s", streams.Tumbling(size, 30*ms)))
		},
		"cogroup-session": func(b builder) {
			toSessions(cogroup(b).AggregateSessions("s", streams.Session(gap, 30*ms), concat))
		},
	}
}

func joinPrograms() map[string]func(builder) {
	o := text("o")
	window := streams.Within(gap, grace)
	foreignKey := func(_, v string) (string, bool) { return v[:1], v[0] != 'n' }
	leftJoin := func(b builder) { streams.LeftJoin(left(b), right(b), "j", window, leftPair).To(o) }
	outerJoin := func(b builder) { streams.OuterJoin(left(b), right(b), "j", window, outerPair).To(o) }
	return map[string]func(builder){
		"join": func(b builder) { streams.Join(left(b), right(b), "j", window, pair).To(o) },
		"join-asymmetric": func(b builder) {
			streams.Join(left(b), right(b), "j", streams.Between(ms, size, grace), pair).To(o)
		},
		"left-join":           leftJoin,
		"left-join-in-grace":  leftJoin,
		"outer-join":          outerJoin,
		"outer-join-in-grace": outerJoin,
		"outer-join-asymmetric-in-grace": func(b builder) {
			streams.OuterJoin(left(b), right(b), "j", streams.Between(ms, size, grace), outerPair).To(o)
		},
		"self-join": func(b builder) {
			s := left(b)
			streams.Join(s, s, "j", window, pair).To(o)
		},
		"join-table": func(b builder) { streams.JoinTable(left(b), tableOf(b, "r"), pair).To(o) },
		"left-join-table": func(b builder) {
			streams.LeftJoinTable(left(b), streams.MapTableValues(tableOf(b, "r").Filter(low), shout), leftPair).To(o)
		},
		"join-versioned": func(b builder) { streams.LeftJoinTable(left(b), versioned(b, "r"), leftPair).To(o) },
		"join-global": func(b builder) {
			streams.JoinGlobal(left(b), streams.GlobalTableOf(b, text("r")), letter, pair).To(o)
		},
		"left-join-global": func(b builder) {
			streams.LeftJoinGlobal(left(b), streams.GlobalTableOf(b, text("r")), letter, leftPair).To(o)
		},

		"table-join": func(b builder) {
			streams.JoinTables(tableOf(b, "l"), tableOf(b, "r"), pair).Stream().To(o)
		},
		"table-left-join": func(b builder) {
			streams.LeftJoinTables(tableOf(b, "l"), tableOf(b, "r"), leftPair).Stream().To(o)
		},
		"table-outer-join": func(b builder) {
			streams.OuterJoinTables(tableOf(b, "l"), tableOf(b, "r"), outerPair).Stream().To(o)
		},
		"versioned-table-join": func(b builder) {
			streams.JoinTables(versioned(b, "l"), versioned(b, "r"), pair).Stream().To(o)
		},
		"table-join-count": func(b builder) {
			countByLetter(streams.LeftJoinTables(tableOf(b, "l"), tableOf(b, "r"), leftPair))
		},
		"foreign-key-join": func(b builder) {
			streams.JoinForeignKey(tableOf(b, "l"), tableOf(b, "r"), "j", foreignKey, pair).Stream().To(o)
		},
		"foreign-key-left-join": func(b builder) {
			streams.LeftJoinForeignKey(tableOf(b, "l"), tableOf(b, "r"), "j", foreignKey, leftPair).Stream().To(o)
		},
	}
}
