package services

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

// properties are the properties of a worker or registry.
type properties map[string]string

func readFile(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, config.MaxFile) }

// readProperties reads a properties file. The name "" stands for an empty file.
func readProperties(name string) (properties, error) {
	props := properties{}
	if name == "" {
		return props, nil
	}
	text, err := readFile(name)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	parsed, err := config.ParseProperties(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	for key, value := range parsed {
		props[key] = strings.TrimSpace(value)
	}
	return props, nil
}

// resolved returns a copy with references such as ${env:NAME} replaced.
func (p properties) resolved() (properties, error) {
	props, _, err := p.resolve()
	return props, err
}

// list returns the elements of a comma-separated property.
func (p properties) list(name string) (items []string) {
	for item := range strings.SplitSeq(p[name], ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// under returns the properties that start with prefix, without it.
func (p properties) under(prefix string) properties {
	found := properties{}
	for name, value := range p {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = value
		}
	}
	return found
}

// checkNames rejects unknown properties under prefix. A misspelled one could leave a listener open.
func (p properties) checkNames(prefix string, known []string) error {
	for _, name := range slices.Sorted(maps.Keys(p.under(prefix))) {
		if !slices.Contains(known, name) {
			return fmt.Errorf("unknown property %s%s: expected %s followed by one of %s",
				prefix, name, prefix, strings.Join(known, ", "))
		}
	}
	return nil
}

// serviceFlags are the flags of a command that runs a worker, a connector or a registry.
type serviceFlags struct {
	*command.Connection
	set   []string
	level slog.Level
	kafka []kgo.Opt // set by reach
}

func addServiceFlags(cmd *cobra.Command, level slog.Level) *serviceFlags {
	f := &serviceFlags{Connection: command.ConnectionFlags(cmd)}
	cmd.Flags().StringArrayVar(
		&f.set, "set", nil, "set a property, as `key=value`, overriding the properties file (may be repeated)",
	)
	cmd.Flags().TextVar(&f.level, "log-level", level, "minimum log `level`: debug, info, warn or error")
	return f
}

// load combines a properties file with the flags. prefix starts the Kafka client properties.
func (f *serviceFlags) load(file, prefix string) (properties, error) {
	props, err := readProperties(file)
	if err != nil {
		return nil, err
	}
	for _, pair := range f.set {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, command.UsageErrorf("invalid --set %s: expected key=value", pair)
		}
		props[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	return props, f.Apply(props, prefix)
}
