package opensearch

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/logical"
)

// This file has the settings that keep an existing connector as it is.

func confluentEarlierDefaults() []connect.EarlierDefault {
	return []connect.EarlierDefault{logical.EarlierDefault(), earlierStreamIDs(func(c connect.Config) bool {
		return c.String("data.stream.dataset") != "" ||
			strings.HasSuffix(c.String("external.resource.usage"), "DATASTREAM")
	})}
}

func aivenEarlierDefaults() []connect.EarlierDefault {
	isStream := func(c connect.Config) bool {
		return c.Bool("data.stream.enabled") || strings.HasPrefix(c.String("existing.resource.type"), "data_stream")
	}
	return []connect.EarlierDefault{logical.EarlierDefault(), earlierStreamIDs(isStream), {
		Version:  1,
		Property: ignoreProperty,
		Value:    "true",
		Applies: func(c connect.Config) bool {
			usesKeys := !c.Bool("key.ignore") || c.String("key.ignore.id.strategy") == idKey
			return usesKeys && !c.IsSet(nullProperty) && !isStream(c)
		},
		Risk: "the index keeps the documents of deleted keys",
	}}
}

func earlierStreamIDs(isStream func(connect.Config) bool) connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: "key.ignore",
		Value:    "false",
		Applies:  isStream,
		Risk:     "a data stream keeps only the first record of each key",
	}
}
