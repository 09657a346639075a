package health

import (
	"fmt"
	"regexp"

	"ottla.dev/ottla/internal/text/finding"
)

// A topic is deleted by mistake, and a sink creates it again. The SQL runner then advises dropping each view that reads
// the topic, which loses the view's rows, although the view goes on by itself after an undelete. Runners of all
// releases report the cause only as text.
var (
	replacedInput = regexp.MustCompile(
		`^(.*topic (\S+) was deleted and created again, and the view still has the rows of the old one); (drop .*)$`)
	missingOutput = regexp.MustCompile(
		`^(.*the topic of the view does not exist); (drop the view (\S+), and create it again)$`)
)

// undeleteFirst advises an undelete before a drop, if a view has failed because a topic was deleted.
func undeleteFirst(c finding.Finding) finding.Finding {
	var topic, drop string
	if m := replacedInput.FindStringSubmatch(c.What); m != nil {
		c.What = m[1]
		topic = m[2]
		drop = m[3]
	} else if m := missingOutput.FindStringSubmatch(c.What); m != nil {
		c.What = m[1]
		drop = m[2]
		topic = m[3]
	} else {
		return c
	}
	c.Fix = fmt.Sprintf("if the topic was deleted by mistake, run %s, and the view goes on by itself; otherwise %s",
		finding.Ottla("topic undelete %s", topic), drop)
	return c
}
