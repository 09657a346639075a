package incremental

import "ottla.dev/ottla/connect"

const chunkSize = "incremental.snapshot.chunk.size"

// ChunkSizes returns the most rows of a task's first chunk, and of a later one. The queries of the catalog that precede
// a chunk cost more than a thousand rows do, so a verification, for which a user waits, gets larger chunks.
func ChunkSizes(cfg connect.Config, verifying bool) (first, most int) {
	size := int(cfg.Int(chunkSize))
	if verifying && !cfg.IsSet(chunkSize) {
		return size, 16 * size
	}
	return size, size
}

// Properties returns the properties of signals. namespace is what precedes a table's name: SCHEMA or
// DATABASE.
func Properties(namespace string) connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name: "signal.data.collection",
			Type: connect.PropertyList,
			Doc: "The table, as `" + namespace +
				".TABLE`, whose new rows are signals that start and stop incremental " +
				"snapshots. Its changes are always captured, but the initial snapshot leaves it out.",
		},
		{
			Name:    "signal.enabled.channels",
			Type:    connect.PropertyList,
			Default: "source",
			Values:  []string{"source"},
			Doc:     "Where signals come from. Only `source`, the table, is supported.",
		},
		{
			Name:    chunkSize,
			Type:    connect.PropertyInt,
			Default: "1024",
			Check:   connect.AtLeast(1),
			Doc: "The most rows that an incremental snapshot reads at once. Unless it is set, the chunks of a " +
				"verification grow to 16 times as many. A chunk also ends at 4 MiB.",
		},
	}
}
