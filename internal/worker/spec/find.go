package spec

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/kafka/config"
)

// This file finds a built-in plugin by the Java class name in a config. As in Kafka Connect,
// "org.apache.kafka.connect.json.JsonConverter", "JsonConverter" and "Json" all name the same plugin. An unknown name
// is either a typo or a plugin that only Java has, so the error suggests a remedy for both.

// NotFoundError is the error for a class that is not built in.
type NotFoundError struct {
	class     string
	near      string // the class of which it may be a misspelling
	available []string
}

func (e NotFoundError) Error() string {
	text := fmt.Sprintf("class %.200q could not be found. Java plugins cannot be loaded, but a worker hands their "+
		"connectors to the Kafka Connect cluster in its property ottla.connect.java.url", e.class)
	if e.near != "" {
		return text + ". If it is a typo, did you mean " + e.near + "?"
	}
	return text + ". The available classes are:\n  " + strings.Join(e.available, "\n  ")
}

// similar returns the suggestion for a misspelling in parentheses, or "".
func (e NotFoundError) similar() string {
	if e.near == "" {
		return ""
	}
	return " (did you mean " + e.near + "?)"
}

// FindConnector returns the connector with a full or simple class name.
func FindConnector(all []connect.Connector, class string) (connect.Connector, error) {
	return find(all, class, func(c connect.Connector) (string, []string) { return c.Class, c.Aliases })
}

// Find returns the plugin with a full or simple class name.
func Find[T any](all []connect.Plugin[T], class string) (connect.Plugin[T], error) {
	return find(all, class, func(p connect.Plugin[T]) (string, []string) { return p.Class, p.Aliases })
}

// find returns the plugin that class names. A full name or an alias wins at once. A simple name must match exactly one
// plugin.
func find[T any](all []T, class string, names func(T) (string, []string)) (found T, _ error) {
	class = strings.TrimSpace(class)
	var available, spellings, matches []string
	for _, plugin := range all {
		name, aliases := names(plugin)
		if name == class || slices.Contains(aliases, class) {
			return plugin, nil
		}
		available = append(available, name)
		spellings = append(append(spellings, name), aliases...)
		matchesSimple := func(full string) bool { return isSimpleName(class, full) }
		if !slices.Contains(matches, name) && (matchesSimple(name) || slices.ContainsFunc(aliases, matchesSimple)) {
			found = plugin
			matches = append(matches, name)
		}
	}

	switch len(matches) {
	case 0:
		slices.Sort(available)
		return found, NotFoundError{class: class, near: nearest(class, spellings), available: slices.Compact(available)}
	case 1:
		return found, nil
	}
	return found, fmt.Errorf("class %q is ambiguous; use one of: %s", class, strings.Join(matches, ", "))
}

// nearest returns the class of which name is probably a misspelling, or "".
func nearest(name string, classes []string) string {
	simple := func(class string) string { return strings.ToLower(class[strings.LastIndexByte(class, '.')+1:]) }
	stem := func(class string) string {
		return strings.TrimSuffix(strings.TrimSuffix(simple(class), "connector"), "converter")
	}
	// Compare without the suffix first, because the shared suffix makes unrelated names look similar.
	for _, form := range []func(string) string{stem, simple} {
		known := make([]string, len(classes))
		for i, class := range classes {
			known[i] = form(class)
		}
		// NearMiss ignores case, but finds nothing for an identical string. Upper case lets it also find a class whose
		// simple name is right and whose package is wrong.
		if near := config.NearMiss(strings.ToUpper(form(name)), known); near != "" {
			return classes[slices.Index(known, near)]
		}
		// The second round is only for a name whose suffix may be misspelled.
		if stem(name) != simple(name) {
			break
		}
	}
	return ""
}

// isSimpleName reports whether name is the class name full without its package. As in Kafka Connect, the suffix
// Connector or Converter may be left out too.
func isSimpleName(name, full string) bool {
	simple := full[strings.LastIndexByte(full, '.')+1:]
	return name != "" && (simple == name || simple == name+"Connector" || simple == name+"Converter")
}
