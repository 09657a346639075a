package spec

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
)

// This file decides whether Ottla can run a connector itself or must hand it to a Kafka Connect cluster. The
// connector's class is not enough for that: a built-in source with a custom Java transform needs Java too. So every
// plugin that the config names is checked.

// Class is a plugin that a connector's config names.
type Class struct {
	Name     string
	Property string // the property that names it
	Prefix   string // starts the plugin's own properties, such as "transforms.route."
}

// Classes returns the connector, converters, predicates and transforms that a config names. It needs
// no definitions, so it also works for Java plugins.
func Classes(props map[string]string) (all []Class) {
	add := func(property, prefix string) {
		if name := strings.TrimSpace(props[property]); name != "" {
			all = append(all, Class{Name: name, Property: property, Prefix: prefix})
		}
	}
	add("connector.class", "")
	for _, property := range []string{"key.converter", "value.converter", "header.converter"} {
		add(property, property+".")
	}
	for _, list := range []string{"predicates", "transforms"} {
		for alias := range strings.SplitSeq(props[list], ",") {
			prefix := list + "." + strings.TrimSpace(alias) + "."
			add(prefix+"type", prefix)
		}
	}
	return all
}

// Is reports whether c refers to the class with the given full name.
func (c Class) Is(full string) bool { return c.Name == full || isSimpleName(c.Name, full) }

// NeedsJava returns why a config cannot run with the built-in plugins, or "" if they include all its classes. An
// ambiguous name counts as built in, so that Ottla's validation reports it with the candidates.
func NeedsJava(plugins connect.Plugins, props map[string]string) string {
	for _, class := range Classes(props) {
		var err error
		switch kind, _, _ := strings.Cut(class.Property, "."); kind {
		case "connector":
			_, err = FindConnector(plugins.Connectors, class.Name)
		case "predicates":
			_, err = Find(plugins.Predicates, class.Name)
		case "transforms":
			_, err = Find(plugins.Transforms, class.Name)
		default:
			_, err = Find(plugins.Converters, class.Name)
		}
		if missing, ok := errors.AsType[NotFoundError](err); ok {
			return fmt.Sprintf("%s %.200q is not built in%s", class.Property, class.Name, missing.similar())
		}
	}
	return ""
}
