package iceberg

import (
	"maps"
	"slices"
	"strings"
)

const incompletePrefix = "ottla.incomplete."

// IncompletePhrase is in each warning that a table may differ from its topic.
const IncompletePhrase = "may differ from its topic"

// IncompleteProperty returns the table property that says why a table may lack changes of a writer, which is a
// connector's name, followed by "/BRANCH" for a branch other than main. The kind of the cause has no dots.
func IncompleteProperty(kind, writer string) string { return incompletePrefix + kind + "." + writer }

// Incomplete returns a warning with its remedy for each IncompleteProperty, by writer.
func (m *Metadata) Incomplete() map[string][]string {
	warnings := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(m.Properties)) {
		rest, found := strings.CutPrefix(name, incompletePrefix)
		if !found {
			continue
		}
		_, writer, _ := strings.Cut(rest, ".")
		warning := "it " + IncompletePhrase + ": " + m.Properties[name] + "; to load it again, stop the connector, " +
			"drop the table and reset the offsets, or to accept it as it is, remove the table property " + name
		warnings[writer] = append(warnings[writer], warning)
	}
	return warnings
}
