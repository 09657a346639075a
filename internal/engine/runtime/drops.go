package runtime

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/engine/task"
)

// This file logs the records that tasks have dropped. A status counter alone goes unnoticed by a user who only sees a
// sum that is too low. One line for each record could fill a disk, so each task logs totals at a limited rate.

// dropLogInterval is the least time between two reports of a task.
const dropLogInterval = 10 * time.Second

// drops are the committed counts of a task that have not been logged.
type drops struct {
	late, bad, ignored int64
	logged             time.Time
}

func (d *drops) add(c task.Counts) {
	d.late += c.Late
	d.bad += c.Bad
	d.ignored += c.Ignored
}

// logDrops logs the records that a task has dropped since its last report, unless that was after the given time.
func (w *worker) logDrops(s *slot, unlessAfter time.Time) {
	d := s.drops
	if d.late+d.bad+d.ignored == 0 || d.logged.After(unlessAfter) {
		return
	}
	s.drops = drops{logged: time.Now()}
	status := s.task.Status()
	log := w.log.With("task", s.id.Sub, "partition", s.id.Partition)
	if d.late > 0 {
		streamTime := time.UnixMilli(status.StreamTime).UTC()
		advice := "a longer grace period would keep them"
		if len(w.plan.Topology.Contents) > 0 && !w.plan.Topology.Watermarks {
			advice += ", and so would Config.Watermarks if the existing input is not in the order of its times"
		}
		if time.Until(streamTime) > time.Hour {
			advice = "a record with a time in the future has closed the windows until stream_time; filter such " +
				"records out, and " + w.layout.ResetAdvice()
		}
		log.Warn("late records came after their window or grace period, and are missing from results; "+advice,
			"records", d.late, "stream_time", streamTime)
	}
	if d.bad > 0 {
		log.Warn("skipped bad records", "records", d.bad, "last_cause", status.LastBad)
	}
	if d.ignored > 0 {
		log.Info("dropped tombstones at steps that compute keys, aggregate or join", "records", d.ignored)
	}
}

// dropGlobal counts a record of a global topic that has no valid key. logged is the time of the topic's last report.
func (a *App) dropGlobal(topic string, offset int64, logged *time.Time) {
	cause := fmt.Sprintf("topic %s, offset %d: a record without a valid key was skipped by a global table",
		topic, offset)
	a.count(func(s *Status) {
		s.Bad++
		s.LastBad = cause
	})
	if time.Since(*logged) > dropLogInterval {
		*logged = time.Now()
		a.log.Warn("skipped bad records", "last_cause", cause)
	}
}

// warnExpired logs, once for each topic, that a result is older than its topic's retention. Results have the times of
// their input, so after a replay of last month's orders, a topic with the default retention deletes them within minutes.
func (a *App) warnExpired(topic string) {
	a.warnOnce("results have times from before their topic's retention.ms; Apache Kafka can delete them at once, "+
		"and so can Ottla if the topic is compacted: raise retention.ms, or set message.timestamp.type=LogAppendTime",
		"topic", topic)
}
