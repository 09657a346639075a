package connectstatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// After ALTER TABLE orders RENAME TO purchases, or after its connector was paused, the topic of orders looks like the
// topic of a table that does not change. This file decides whether a topic still follows its table, and words the cause
// and the remedy. SQL, the task's status, the commands progress and verify, and the health checks all use it, so that
// they agree.

// The states of a Lapse of a whole connector. A Lapse of one table has the state of its Table.
const (
	LapsePaused   = "paused"
	LapseStopped  = "stopped"
	LapseFailed   = "failed"
	LapseNoWorker = "unassigned"
)

// A Lapse is why a topic, or its copy in a target, does not follow its table. The zero value means that it does. The
// texts have no error message of a connector, because that can quote rows.
type Lapse struct {
	State  string
	Cause  string // completes "… is not updated, because"
	Remedy string
}

func (l Lapse) String() string { return l.Cause + "; " + l.Remedy }

// Describe returns the warning for a reader of the topic.
func (l Lapse) Describe(topic string) string {
	return "topic " + topic + " is not updated, because " + l.String()
}

// Halt returns the lapse of all tables of a connector. A connector that is starting has none.
func (s Status) Halt() Lapse {
	connector := fmt.Sprintf("connector %q ", s.Name)
	resume := fmt.Sprintf("run %s", finding.Ottla("connect resume %s", s.Name))
	hasFailed := func(t TaskStatus) bool { return t.State.State == Failed }
	switch {
	case s.Connector.State == "STOPPED":
		return Lapse{State: LapseStopped, Cause: connector + "is stopped", Remedy: resume}
	case s.Connector.State == "PAUSED":
		return Lapse{State: LapsePaused, Cause: connector + "is paused", Remedy: resume}
	case s.Connector.State == Failed, slices.ContainsFunc(s.Tasks, hasFailed):
		return Lapse{State: LapseFailed, Cause: connector + "has failed", Remedy: seeStatus(s.Name)}
	}
	return Lapse{}
}

// NoWorker returns the lapse of a connector that no worker runs.
func NoWorker(connector string) Lapse {
	cause := fmt.Sprintf("connector %q has no worker", connector)
	return Lapse{State: LapseNoWorker, Cause: cause, Remedy: fmt.Sprintf("see %s", finding.Ottla("doctor"))}
}

func seeStatus(connector string) string {
	return fmt.Sprintf("see %s", finding.Ottla("connect status %s", connector))
}

// Unrepaired returns the lapses of the topics that differ from their tables, and whose repairs wait for an operator.
func (s Status) Unrepaired() map[string]Lapse {
	lapses := map[string]Lapse{}
	for _, task := range s.Tasks {
		for _, t := range task.Details.Tables {
			if t.Topic != "" && t.Stuck() {
				cause := fmt.Sprintf("connector %q cannot repair it from the table %q", s.Name, t.Table)
				lapses[t.Topic] = Lapse{State: t.State, Cause: cause, Remedy: seeStatus(s.Name)}
			}
		}
	}
	return lapses
}

// Ending returns the lapse of a topic with a mark for which stale.Mark.Ended holds.
func Ending(topic string, m stale.Mark) Lapse {
	table := "its table"
	if m.Table != "" {
		table = fmt.Sprintf("the table %q", m.Namespace+"."+m.Table)
	}
	discard := fmt.Sprintf("run %s", finding.Ottla("topic delete %s", topic))
	if m.Table != "" && m.Cause != stale.Deleted {
		discard = removal(m.Namespace+"."+m.Table) + ", or delete the topic"
	}
	l := Lapse{State: m.Cause, Remedy: "if its last rows are no longer needed, " + discard}
	switch m.Cause {
	case stale.Renamed:
		l.Cause = fmt.Sprintf("%s was renamed to %q", table, m.NewName)
		l.Remedy = "capture and use the new name; to give up the old name, " + discard
	case stale.Unpublished:
		l.Cause = fmt.Sprintf("the publication of connector %q lacks %s", m.Connector, table)
		l.Remedy = seeStatus(m.Connector)
	case stale.Deselected:
		l.Cause = fmt.Sprintf("connector %q no longer captures %s", m.Connector, table)
	case stale.Deleted:
		l.Cause = fmt.Sprintf("connector %q was deleted", m.Connector)
	case stale.Refilling:
		l.Cause = fmt.Sprintf("connector %q has yet to read all rows of %s", m.Connector, table)
		l.Remedy = seeStatus(m.Connector)
	default:
		l.Cause = table + " was dropped or renamed"
	}
	return l
}

// removal returns how a user takes a table out of a source and its sinks. That keeps the topic.
func removal(table string) string {
	return "repeat `ottla connect capture` with `--remove " + human.ShellWord(table) + "`"
}

// Alias returns the entry in a source's status for a former name, whose topic gets the changes of the renamed table.
func Alias(name, topic, newName string) Table {
	detail := "it was renamed to " + newName + ", whose changes it also gets; to end that, " + removal(name)
	return Table{Table: name, Topic: topic, State: TableAlias, Detail: detail}
}

// Orphan returns the lapse of a sink that copies the tables of a source connector which no longer exists.
func Orphan(sink, source string) Lapse {
	return Lapse{
		State:  stale.Deleted,
		Cause:  fmt.Sprintf("connector %q was deleted", source),
		Remedy: fmt.Sprintf("if the copy has ended, run %s", finding.Ottla("connect delete %s", sink)),
	}
}

// CapturesTables reports whether a config is that of a change capture source.
func CapturesTables(config map[string]string) bool {
	return config["topic.prefix"] != "" && config["database.hostname"]+config["mongodb.connection.string"] != ""
}

// CopiedSource returns the source connector whose tables a sink of `ottla connect capture --to` copies, or "". The sink
// of a view has none.
func CopiedSource(config map[string]string) string {
	if config["value.converter.columns"] != "" {
		return ""
	}
	return config["ottla.copy.of"]
}

// NamesTopic reports whether a topic is named like the topic of a table that a config captures. A connector's list of
// active topics (KIP-558) is not enough, because it lacks the tables that have had no row yet.
func NamesTopic(config map[string]string, topic string) bool {
	delimiter := cmp.Or(config["topic.delimiter"], ".")
	table, hasPrefix := strings.CutPrefix(topic, config["topic.prefix"]+delimiter)
	return hasPrefix && strings.Count(table, delimiter) == 1 && CapturesTables(config)
}
