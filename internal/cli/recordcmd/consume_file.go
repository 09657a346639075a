package recordcmd

import (
	"strings"

	"ottla.dev/ottla/internal/client/clientfile"
)

// applyFile applies the consumer properties of a client file. It returns a warning for each that it leaves out.
//
// The file often belongs to an application. If the command obeyed its group.id, a look at a topic would take partitions
// from the application and move its offsets. So only flags select the group and the start.
func (f *consumeFlags) applyFile(props map[string]string, changed func(flag string) bool) (warnings []string) {
	is := func(name, value string) bool { return strings.EqualFold(props[name], value) }
	warn := func(name, difference string) { warnings = append(warnings, clientfile.NotObeyed(name, difference)) }
	if is("isolation.level", "read_uncommitted") && !changed("read-committed") && !changed("read-uncommitted") {
		f.uncommitted = true
	}
	if props["group.id"] != "" && f.group == "" {
		warn("group.id", "without --group, the command joins no group and commits no offsets")
	}
	if is("auto.offset.reset", "latest") && f.from == "earliest" && !changed("from") && !f.beginning {
		warn("auto.offset.reset", "without --from, the command starts at the earliest record")
	}
	if is("enable.auto.commit", "false") && f.group != "" {
		warn("enable.auto.commit", "with --group, the command commits the offsets of the records that it prints")
	}
	return warnings
}
