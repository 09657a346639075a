package cli

import (
	"fmt"
	"io"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
)

// The addresses of a node with ottla.services.enable, unless its properties have others.
const (
	DefaultHTTPAddress     = "127.0.0.1:8080"
	DefaultRegistryAddress = "127.0.0.1:8081"
	DefaultConnectAddress  = "127.0.0.1:8083"
	DefaultIcebergAddress  = "127.0.0.1:8181"
	DefaultPostgresAddress = "127.0.0.1:5433" // 5432 is left to a PostgreSQL server
)

// FreeAddress replaces a default address that another process has.
const FreeAddress = "127.0.0.1:0"

// addServiceDefaults adds the built-in values that concern the services, and records their keys in ours.
//
// The variables of a container image count as a properties file. Such a node stands in for a Kafka broker, next to
// the user's own Connect workers, and neither its loopback interface nor the parent of its volume is of use outside.
func (src *settingsSource) addServiceDefaults(props map[string]string, ours map[string]bool) {
	add := func(key, value string) {
		if _, isSet := props[key]; !isSet {
			props[key] = value
			ours[key] = true
		}
	}
	const enable = string(config.OttlaServicesEnable)
	if src.file == "" && !src.env {
		add(enable, "true")
	}
	if strings.EqualFold(strings.TrimSpace(props[enable]), "true") {
		add(string(config.OttlaHTTPListener), DefaultHTTPAddress) // for the console
	}
}

// MovedListener describes a listener that has taken a free port, because its default address is in use.
func MovedListener(name string, key config.StringKey, taken, url string) condition.Part {
	return condition.Part{
		Kind:  condition.Listener,
		Name:  name,
		State: condition.Degraded,
		Cause: fmt.Sprintf("%s is in use, so clients of that address reach another process; this node has %s instead",
			taken, url),
		Fix: fmt.Sprintf("stop that process and restart the node, or set %s", key),
	}
}

// PrintProblem prints a part that is not working as a warning of the startup summary.
func PrintProblem(w io.Writer, part condition.Part) {
	fmt.Fprintf(w, "\nWARNING: %s %s: %s; %s.\n", part.Kind, part.Name, part.Cause, part.Fix)
}
