package connectcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker"
)

// mirrorProgress prints the status of a flow: a line when its state changes,
// and otherwise at intervals that grow to logInterval. The figures are those of all processes together.
type mirrorProgress struct {
	w              io.Writer
	flow, workerID string
	enabled        bool

	state, text string        // of the last line
	at          time.Time     // of the last line
	records     int64         // at that time
	pause       time.Duration // before the next line in the same state
}

func (p *mirrorProgress) unavailable(cause error, now time.Time) {
	p.print("unavailable", cause.Error()+"; retrying", p.records, now)
}

// show prints the status of the flow's connectors, and returns the failure of one of them, if any.
func (p *mirrorProgress) show(source, checkpoints, heartbeats worker.Status, now time.Time) (failure error) {
	state := "running"
	gauges := map[string]int64{}
	warnings := 0
	var tasks, local int
	var waitingFor string
	for _, s := range []worker.Status{source, checkpoints, heartbeats} {
		failure = cmp.Or(failure, FailureOf(s))
		warnings += len(s.Total().Warnings)
		if slices.ContainsFunc(statusRows(s), func(r statusRow) bool { return r.State != "RUNNING" }) {
			state = "starting"
		}
		for _, t := range s.Tasks {
			tasks++
			if t.WorkerID == p.workerID {
				local++
			}
			waitingFor = cmp.Or(waitingFor, t.Details.WaitingFor)
			for name, value := range t.Details.Gauges {
				gauges[name] += int64(value)
			}
		}
	}
	// A source has nothing to show until it has found its topics, and each task its partitions.
	if p.enabled &&
		(source.Connector.Details.Activity == "" ||
			slices.ContainsFunc(source.Tasks, func(t worker.TaskStatus) bool { return t.Details.Gauges == nil })) {
		state = "starting"
	}
	for _, s := range []worker.Status{source, checkpoints, heartbeats} {
		if target := s.Connector.State; target == "PAUSED" || target == "STOPPED" {
			p.print(strings.ToLower(target), s.Name+" was left in this state through a REST interface; resume it there",
				p.records, now)
			return failure
		}
	}
	sum := source.Total()
	text := "heartbeats only"
	if p.enabled {
		text = fmt.Sprintf("%s, %s, lag %d, %s", human.Count(gauges["partitions"], "partition", "partitions"),
			counts(sum), gauges["lag_records"], human.Count(gauges["groups"], "group", "groups"))
	}
	if local < tasks {
		text += fmt.Sprintf("; %d of %d tasks in this process", local, tasks)
	}
	if warnings > 0 {
		text += "; " + human.Count(warnings, "warning", "warnings") + " in the log"
	}
	if failure != nil {
		state = "failed"
		text = failure.Error()
	} else if state == "starting" {
		text = "waiting for " + cmp.Or(waitingFor, "the tasks")
	} else if waitingFor != "" {
		text += "; waiting for " + waitingFor
	}
	p.print(state, text, sum.Records, now)
	return failure
}

func (p *mirrorProgress) print(state, text string, records int64, now time.Time) {
	elapsed := now.Sub(p.at)
	if state == p.state && (text == p.text || elapsed < p.pause) {
		return
	}
	line := fmt.Sprintf("%s %s: %s", p.flow, state, text)
	if state == p.state && state == "running" && records > p.records {
		line += fmt.Sprintf("; %v records/s", output.Rate(float64(records-p.records)/elapsed.Seconds()))
	}
	if state != p.state {
		p.pause = time.Second
	}
	p.pause = min(2*p.pause, logInterval)
	p.state = state
	p.text = text
	p.at = now
	p.records = records
	fmt.Fprintln(p.w, output.Escape(line))
}
