// Package streams processes Kafka topics as typed streams and tables, with the semantics of Kafka
// Streams. It is a library that speaks only the Kafka protocol, so it works with any cluster.
//
// A program describes its steps on a [Builder], and passes that to [Run]:
//
//	lines := streams.NewTopic("lines", streams.String, streams.String)
//	counts := streams.NewTopic("counts", streams.String, streams.Int64)
//
//	b := streams.NewBuilder()
//	words := streams.FlatMapValues(streams.From(b, lines), strings.Fields)
//	streams.GroupBy(words, "words", func(_, word string) string { return word }).Count("counts").Stream().To(counts)
//	err := streams.Run(ctx, b, streams.Config{ID: "word-count", Client: []kgo.Opt{kgo.SeedBrokers("localhost:9092")}})
//
// Instances with the same ID share the partitions. State is kept on the local disk and in changelog
// topics, and results are written exactly once. Package [ottla.dev/ottla/streams/streamstest] runs a
// program without a broker.
//
// # Steps
//
// A [Stream] is a sequence of records. A [Table] has the latest value of each key, and a [GlobalTable]
// is a table of which each instance has all rows. A step that keeps the types is a method, and one that
// introduces a type is a function, whose type arguments are inferred.
//
// A step with state or a repartition topic takes a name. The name identifies the state, so steps can be
// added and moved around it. Steps return no errors: [Run] reports the mistakes in a program, each with
// its file and line.
//
// The functions that are passed to steps must not modify their arguments, except for an aggregate, and
// may be called concurrently for different partitions. They can be called again for the same record
// after a failure. Those of tables are also called for earlier values, and must be deterministic.
//
// # Nulls
//
// A null is not a zero value. A record with a null value, a tombstone, deletes a row of a table. Steps
// that keep the key pass it on without calling their function, and steps that compute a key, aggregate
// or join drop it, and count it in [Status]. Functions see a null key as the zero value. Tables, aggregations and inner joins
// skip records with null keys, and count them in [Status]. [Transform] and [Process] see both kinds of
// null in a [Record].
//
// # Time
//
// The time of a record is its timestamp, or the result of [Topic.Time], in milliseconds. Each window and
// join has a stream time: the highest time that has reached it in its partition. A window closes when
// the stream time has passed its end and the grace period, and later records for it are dropped and
// counted. With [Config.Watermarks], the stream time is that of the slowest input partition.
//
// A backlog gives the same results as live input. A task takes the records of its inputs in the order of their times,
// and waits while an earlier sub-topology still has older records to send through a repartition topic. An empty
// partition makes nothing wait. The records of each input partition keep their order. [New] warns of the exceptions: a
// repartition topic that leads back to the sub-topology that feeds it, and a stream that is joined with the result of
// a foreign-key join. Such a join has the same final rows either way, but its earlier rows depend on timing.
package streams
