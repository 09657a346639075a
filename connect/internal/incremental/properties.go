package incremental

import (
	"cmp"

	"ottla.dev/ottla/connect"
)

// This file defines the properties of signals and incremental snapshots, and derives the size of each chunk from them.

const chunkSize = "incremental.snapshot.chunk.size"

// SetLimit sets the chunk's Limit, and returns the upper bound to pass to NextLimit. proposed is the previous chunk's
// NextLimit, or 0.
func (c *Chunk[V]) SetLimit(cfg connect.Config, proposed int, verifying bool) (size int) {
	size = int(cfg.Int(chunkSize))
	c.Limit = cmp.Or(proposed, size)
	// The catalog queries before each chunk cost more than reading a thousand rows. A user waits for a verification, so
	// its chunks may grow beyond the default. A table's first chunk does not, because the size of its rows is unknown.
	if verifying && !cfg.IsSet(chunkSize) && c.Progress.After != nil {
		size *= 16
	}
	c.Limit = min(c.Limit, size)
	return size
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
