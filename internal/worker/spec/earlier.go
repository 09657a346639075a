package spec

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// EarlierDefaults returns the earlier defaults of a config's connector, and of the converters and transforms that the
// config names, with the full names of their properties. An unknown class has none.
func EarlierDefaults(plugins connect.Plugins, config map[string]string) []connect.EarlierDefault {
	class, _ := FindConnector(plugins.Connectors, config["connector.class"])
	all := slices.Clone(class.EarlierDefaults)
	for _, property := range []string{"key.converter", "value.converter", "header.converter"} {
		all = appendEarlier(all, plugins.Converters, config[property], property+".")
	}
	for alias := range strings.SplitSeq(config["transforms"], ",") {
		prefix := "transforms." + strings.TrimSpace(alias) + "."
		all = appendEarlier(all, plugins.Transforms, config[prefix+"type"], prefix)
	}
	return all
}

func appendEarlier[T any](
	all []connect.EarlierDefault, plugins []connect.Plugin[T], class, prefix string,
) []connect.EarlierDefault {
	if class == "" {
		return all
	}
	plugin, _ := Find(plugins, strings.TrimSpace(class))
	for _, d := range plugin.EarlierDefaults {
		d.Property = prefix + d.Property
		all = append(all, d)
	}
	return all
}
