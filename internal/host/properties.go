package host

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Properties are the properties of a worker or registry.
type Properties map[string]string

func readFile(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, config.MaxFile) }

// ReadProperties reads a properties file. The name "" stands for an empty file.
func ReadProperties(name string) (Properties, error) {
	props := Properties{}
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

// Resolved returns a copy with references such as ${env:NAME} replaced.
func (p Properties) Resolved() (Properties, error) {
	props, _, err := p.resolve()
	return props, err
}

// List returns the elements of a comma-separated property.
func (p Properties) List(name string) (items []string) {
	for item := range strings.SplitSeq(p[name], ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Under returns the properties that start with prefix, without it.
func (p Properties) Under(prefix string) Properties {
	found := Properties{}
	for name, value := range p {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = value
		}
	}
	return found
}

// checkNames rejects unknown properties under prefix. A misspelled one could leave a listener open.
func (p Properties) checkNames(prefix string, known []string) error {
	for _, name := range slices.Sorted(maps.Keys(p.Under(prefix))) {
		if !slices.Contains(known, name) {
			return fmt.Errorf("unknown property %s%s: expected %s followed by one of %s",
				prefix, name, prefix, strings.Join(known, ", "))
		}
	}
	return nil
}
