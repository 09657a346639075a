package opensearch

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/logical"
)

// This file has the settings that keep an existing connector as it is.

func confluentEarlierDefaults() []connect.EarlierDefault {
	isStream := func(c connect.Config) bool {
		return c.String("data.stream.dataset") != "" ||
			strings.HasSuffix(c.String("external.resource.usage"), "DATASTREAM")
	}
	return commonEarlierDefaults(isStream)
}

func aivenEarlierDefaults() []connect.EarlierDefault {
	isStream := func(c connect.Config) bool {
		return c.Bool("data.stream.enabled") || strings.HasPrefix(c.String("existing.resource.type"), "data_stream")
	}
	return append(commonEarlierDefaults(isStream), connect.EarlierDefault{
		Version:  1,
		Property: ignoreProperty,
		Value:    "true",
		Applies:  func(c connect.Config) bool { return usesKeys(c) && !c.IsSet(nullProperty) && !isStream(c) },
		Risk:     "the index keeps the documents of deleted keys",
	})
}

func commonEarlierDefaults(isStream func(connect.Config) bool) []connect.EarlierDefault {
	return []connect.EarlierDefault{
		logical.EarlierDefault(),
		{
			Version:  1,
			Property: "key.ignore",
			Value:    "false",
			Applies:  isStream,
			Risk:     "a data stream keeps only the first record of each key",
		},
		{
			Version:  1,
			Property: truncateProperty,
			Value:    "skip",
			Applies: func(c connect.Config) bool {
				return usesKeys(c) && !isStream(c) && c.String(changeProperty) != changeStore
			},
			Risk: "an index keeps truncated rows if its topic has several partitions or another name",
		},
	}
}

func usesKeys(c connect.Config) bool {
	return !c.Bool("key.ignore") || strings.EqualFold(c.Original()["key.ignore.id.strategy"], idKey)
}
