package command

import (
	"maps"

	"ottla.dev/ottla/internal/client/clientfile"
)

// RecordProperties returns the properties of the client file, for a command that reads or writes records. It warns of
// the properties that would change the records and that the command does not obey. It must follow all calls of
// Take.
func (c *Cluster) RecordProperties(role clientfile.Role, obeyed ...string) map[string]string {
	file, err := c.Resolve()
	if err != nil {
		return nil // the first client reports the error
	}
	props := maps.Clone(file.Props)
	maps.DeleteFunc(props, func(name, _ string) bool { return c.override(name) != "" }) // -X has its own warnings
	others := maps.Clone(props)
	for _, name := range obeyed {
		delete(others, name)
	}
	for _, warning := range clientfile.Differences(role, others) {
		c.warn("%s", warning)
	}
	return props
}
