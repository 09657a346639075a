package servecmd

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// propertyChanges has the new value of each property, or nil for a property that is to be removed.
type propertyChanges map[string]*string

// apply returns the text of a properties file with the changes. It keeps the comments and the other lines as they are,
// and appends the properties that the file lacks, after a comment.
func (changes propertyChanges) apply(text []byte, comment string) ([]byte, error) {
	want, err := config.ParseProperties(text)
	if err != nil {
		return nil, err
	}
	var out, added []byte
	for _, line := range logicalLines(text) {
		props, _ := config.ParseProperties(line) // the whole text has been parsed
		for key := range props {
			if _, isChanged := changes[key]; isChanged {
				line = changes.line(key)
			}
		}
		out = append(out, line...)
	}
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if _, exists := want[key]; !exists {
			added = append(added, changes.line(key)...)
		}
		delete(want, key)
		if value := changes[key]; value != nil {
			want[key] = *value
		}
	}
	if len(added) > 0 {
		out = slices.Concat(out, []byte("\n# "+comment+"\n"), added)
	}
	if got, err := config.ParseProperties(out); err != nil || !maps.Equal(got, want) {
		return nil, errors.New("cannot edit the file; save it as UTF-8, with a line feed after each line")
	}
	return out, nil
}

func (changes propertyChanges) line(key string) []byte {
	if changes[key] == nil {
		return nil
	}
	name := strings.NewReplacer(`\`, `\\`, " ", `\ `, "=", `\=`, ":", `\:`).Replace(key)
	return []byte(name + "=" + config.EscapeValue(*changes[key]) + "\n")
}

// logicalLines splits a properties file into comments and properties, with their continuation lines and line ends.
func logicalLines(text []byte) (lines [][]byte) {
	var pending []byte
	for line := range bytes.Lines(text) {
		content := bytes.TrimLeft(bytes.TrimRight(line, "\r\n"), " \t\f")
		isComment := pending == nil && len(content) > 0 && (content[0] == '#' || content[0] == '!')
		backslashes := len(content) - len(bytes.TrimRight(content, `\`))
		pending = append(pending, line...)
		if isComment || backslashes%2 == 0 {
			lines = append(lines, pending)
			pending = nil
		}
	}
	return append(lines, pending)
}
