package workcheck

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker/store"
)

// defaultConfigTopic is the config topic of workers with the default properties.
const defaultConfigTopic = "connect-configs"

// blockedAfter is how long a task may wait for one write. A commit of large files takes a while.
const blockedAfter = 2 * time.Minute

// A connectCluster is one observation of the workers that share a config topic.
type connectCluster struct {
	topic      string
	connectors []store.Connector
	workers    workers
	status     func(store.Unit) store.Status
	takenOver  bool // from Kafka Connect
	rehearsal  bool // of a restore, in which the workers pause all connectors

	// These describe the connectors that a Java cluster runs for the workers.
	javaNames    map[string]store.JavaName
	javaStatuses map[string]store.JavaStatus
}

// assessments judges all connectors with their tasks and tables.
func (c connectCluster) assessments(now time.Time) (found []assessment) {
	for _, connector := range c.connectors {
		if c.rehearsal && connector.Target == store.Started {
			connector.Target = store.Paused
		}
		if connector.Target == store.Started && c.workers.members == 0 {
			// Its tasks are left out, because each would repeat the cause.
			absent := c.withoutWorker(connector.Name)
			found = append(found, absent)
			found = append(found, judgeTables(connector.Name, connector.Config, []assessment{absent}, nil)...)
		} else {
			found = append(found, judgeConnector(c.statusOf(connector), connector.Config, now)...)
		}
		found = append(found, c.judgePausedCopy(connector)...)
	}
	return c.qualified(append(found, c.javaAssessments(now)...))
}

// pausedAssessments is assessments for connectors that another cluster runs.
func (c connectCluster) pausedAssessments(pause standbyop.Pause) (found []assessment) {
	for _, connector := range c.connectors {
		own := paused(condition.Connector, connector.Name, pause)
		found = append(found, own)
		found = append(found, judgeTables(connector.Name, connector.Config, []assessment{own}, nil)...)
	}
	return c.qualified(found)
}

// qualified adds the config topic to the names, because another group of workers may have the same ones.
func (c connectCluster) qualified(found []assessment) []assessment {
	if c.topic != defaultConfigTopic {
		for i := range found {
			found[i].Name += "@" + c.topic
		}
	}
	return found
}

func (c connectCluster) withoutWorker(name string) assessment {
	const cause = "no Connect worker is running, so it copies nothing"
	f := working(condition.Connector, name)
	otherwise := "; if its connectors are no longer needed, delete topic " + c.topic
	if c.takenOver {
		otherwise = ", or start the Java workers that had the topic before"
	}
	switch {
	case c.topic == defaultConfigTopic:
		return f.failedAfter(restartGrace, cause,
			fmt.Sprintf("start %s, or set ottla.connect.enable=true on a node; if one should be running, "+
				"check its log. Meanwhile a database keeps its log for a connector that captures its changes",
				finding.Ottla("connect worker")))
	case isMirrorConfigTopic(c.topic):
		// Stopping the process is also how a user ends a migration, so this is only a warning.
		return f.degradedAfter(restartGrace, cause,
			fmt.Sprintf("start %s%s", finding.Ottla("connect mirror FILE"), otherwise))
	}
	return f.failedAfter(restartGrace, cause, "start a worker with config.storage.topic="+c.topic+otherwise)
}

// statusOf returns what the REST interface of a worker would report.
func (c connectCluster) statusOf(connector store.Connector) connectstatus.Status {
	s := connectstatus.Status{Name: connector.Name, Connector: c.stateOf(connector, store.NoTask)}
	if connector.Target != store.Stopped {
		for i := range connector.Tasks {
			s.Tasks = append(s.Tasks, connectstatus.TaskStatus{ID: i, State: c.stateOf(connector, i)})
		}
	}
	return s
}

// stateOf returns the state of a unit. The status topic keeps the last record of a dead worker or a replaced config,
// so a status counts only if it is from the current owner and not older than the config.
func (c connectCluster) stateOf(connector store.Connector, task int) connectstatus.State {
	if connector.Target != store.Started {
		return connectstatus.State{State: connector.Target}
	}
	unit := store.Unit{Connector: connector.Name, Task: task}
	status := c.status(unit)
	owner, owned := c.workers.plan.Workers[c.workers.plan.Owners[unit]]
	revision := connector.Revision
	if unit.IsTask() {
		revision = max(revision, connector.TasksRevision)
	}
	current := owned && status.WorkerID == owner && status.Revision >= revision
	notResumed := status.State.State == store.Paused || status.State.State == store.Stopped
	if !current || notResumed {
		return connectstatus.State{State: store.Unassigned}
	}
	if cause := c.workers.statusErrors[c.workers.plan.Owners[unit]]; cause != "" {
		status.Details.Warnings = append(slices.Clip(status.Details.Warnings),
			"its state is unknown, because worker "+owner+" cannot publish its status: "+cause)
	}
	return status.State
}

// judgeConnector returns the assessments of a connector, its tasks and its tables. config is nil if it is not known.
func judgeConnector(s connectstatus.Status, config map[string]string, now time.Time) []assessment {
	units := []assessment{judgeUnit(working(condition.Connector, s.Name), s, s.Connector, now)}
	var ofTables []finding.Finding
	for _, task := range s.Tasks {
		state := task.State
		if isIcebergSink(config) {
			state.Details.Warnings = withoutTableWarnings(state.Details)
			ofTables = append(ofTables, state.Details.Findings...)
		}
		name := fmt.Sprintf("%s-%d", s.Name, task.ID) // as in Kafka Connect
		units = append(units, judgeUnit(working(condition.Task, name), s, state, now))
	}
	return slices.Concat(units, judgeTables(s.Name, config, units, ofTables))
}

// judgeUnit completes the assessment of a connector or task from its state.
func judgeUnit(f assessment, of connectstatus.Status, state connectstatus.State, now time.Time) assessment {
	d := state.Details
	f.crashes = d.Failures
	f.lastError = d.LastError
	switch state.State {
	case store.Paused, store.Stopped:
		return f.with(condition.Paused, "", "")
	case store.Failed:
		f.crashed = true
		f.lastError = state.Detail()
		restart := fmt.Sprintf("run %s", finding.Ottla("connect restart %s --failed", of.Name))
		if of.Runtime != connectstatus.Java { // Kafka Connect restarts nothing by itself
			restart = "wait for the next attempt or " + restart
		}
		fix := "remove the cause, then " + restart
		return f.failedAfter(crashGrace, "it has failed"+circumstances(of, d)+": "+state.Detail(), fix)
	case store.Running:
		if suspended := suspendedTables(d); len(suspended) > 0 {
			return f.with(condition.Failed, strings.Join(suspended, "; "),
				fmt.Sprintf("remove the cause, then run %s", finding.Ottla("connect snapshot %s TABLE", of.Name)))
		}
		if held := heldTopics(d); held != "" {
			return f.with(condition.Failed, held,
				fmt.Sprintf("remove the cause; %s has the details", finding.Ottla("connect status %s", of.Name)))
		}
		if warnings := warningsOf(d, now); len(warnings) > 0 {
			return f.with(condition.Degraded, strings.Join(warnings, "; "),
				fmt.Sprintf("see %s", finding.Ottla("connect status %s", of.Name)))
		}
		return f
	}
	cause := "it is not assigned to a worker, or its worker has not started it"
	if of.Runtime == connectstatus.Java && state.State == store.Unassigned {
		cause += "; after a Java worker leaves, Kafka Connect waits for scheduled.rebalance.max.delay.ms, " +
			"by default 5 minutes"
	}
	return f.failedAfter(handoverGrace, cause, "if that lasts, check the workers' logs")
}

// suspendedTables describes the tables whose changes a task does not capture.
func suspendedTables(d connectstatus.Details) (descriptions []string) {
	for _, t := range d.Tables {
		if t.State == connectstatus.TableSuspended {
			descriptions = append(descriptions, "table "+t.String())
		}
	}
	return descriptions
}

// heldTopics describes the first topic that a sink does not write, and counts the others. It returns "" for none.
func heldTopics(d connectstatus.Details) string {
	held := connectstatus.HeldOf(d.Tables)
	switch len(held) {
	case 0:
		return ""
	case 1:
		return held[0].String()
	}
	return fmt.Sprintf("%d topics are held; %v", len(held), held[0])
}

// warningsOf returns what needs attention in a running connector or task.
func warningsOf(d connectstatus.Details, now time.Time) (warnings []string) {
	if waited := now.Sub(time.UnixMilli(d.WaitingSince)); d.WaitingFor != "" && waited >= blockedAfter {
		warnings = append(warnings, fmt.Sprintf("it has waited %v for %s", waited.Round(time.Second), d.WaitingFor))
	}
	if d.Skipped > 0 {
		warnings = append(warnings,
			fmt.Sprintf("it has skipped %d of its records; the last error was: %s", d.Skipped, d.LastError))
	}
	return append(warnings, d.Warnings...)
}

// circumstances returns the runtime, the lag and the time of the last record in parentheses, as far as they are known.
func circumstances(of connectstatus.Status, d connectstatus.Details) string {
	var known []string
	if of.Runtime != "" {
		known = append(known, "runtime "+of.Runtime)
	}
	if d.Lag != nil {
		known = append(known, fmt.Sprintf("lag %d", *d.Lag))
	}
	if d.LastRecordTime > 0 {
		known = append(known, "last record at "+human.Timestamp(d.LastRecordTime).String())
	}
	if len(known) == 0 {
		return ""
	}
	return " (" + strings.Join(known, ", ") + ")"
}

// mirrorConfigTopic returns the config topic of the dedicated MirrorMaker that copies from a cluster.
func mirrorConfigTopic(source string) string { return "mm2-configs." + source + ".internal" }

func isMirrorConfigTopic(name string) bool {
	source := strings.TrimSuffix(strings.TrimPrefix(name, "mm2-configs."), ".internal")
	return name == mirrorConfigTopic(source)
}

// isMirrored reports whether a topic is MirrorMaker's copy of one in another cluster, whose alias is its prefix.
func isMirrored(name string, exists func(topic string) bool) bool {
	source, _, prefixed := strings.Cut(name, ".")
	if !prefixed {
		return false
	}
	return exists(mirrorConfigTopic(source)) || exists(source+".checkpoints.internal") || exists(source+".heartbeats")
}
