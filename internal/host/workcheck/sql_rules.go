package workcheck

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// judgeQuery returns the assessment of a materialized view or another persistent query.
func judgeQuery(q session.Query) assessment {
	f := working(condition.View, q.Name)
	lastError := withoutRows(q.Err())
	switch q.State {
	case session.StateDropping:
		return f.with(condition.Paused, "it is being dropped", "")
	case session.StateNoRunner:
		return f.failedAfter(restartGrace, "no SQL runner is running, so its result is not updated",
			fmt.Sprintf("start %s, or set ottla.sql.enable=true on a node; if one should be running, check its log",
				finding.Ottla("sql serve")))
	case catalog.Failed:
		f.crashed = true
		f.lastError = lastError
		fix := "remove the cause; the runner tries again within a minute"
		if q.DataLoss != "" {
			fix = recreateAdvice
		}
		return f.failedAfter(crashGrace, "it has failed: "+lastError, fix)
	case catalog.Restoring: // this takes as long as the state is large
		return f.with(condition.Starting, "it is restoring its state", "")
	case catalog.Running:
		return judgeResult(f, q)
	}
	cause := "it is still " + q.State
	if lastError != "" {
		cause += "; the last error was: " + lastError
	}
	return f.failedAfter(handoverGrace, cause, "if that lasts, check the runners' logs")
}

// withoutRows returns the text of an error, or "" for nil. It replaces a text that quotes the key or a value of a row,
// because health needs only Describe on the cluster, which allows reading no record.
func withoutRows(err error) string {
	const details = "; SHOW QUERIES names it, and the remedy"
	switch {
	case err == nil:
		return ""
	case errors.Is(err, errcode.FailingRow):
		return "a row has an error" + details
	case errors.Is(err, errcode.DuplicateKey):
		return "several rows have the same key" + details
	case errors.Is(err, errcode.UnknownValue):
		return "an input has a row with an unknown value" + details
	case errors.Is(err, errcode.Unrecorded):
		return "its last runner has reported an error" + details
	}
	return err.Error()
}

const recreateAdvice = "to compute the result from what the topics have now, drop it and create it again"

// judgeResult completes the assessment of a running query from what its result may lack.
func judgeResult(f assessment, q session.Query) assessment {
	switch {
	case q.DataLoss != "":
		return f.with(condition.Degraded, "its result may be wrong: "+q.DataLoss, recreateAdvice)
	case q.LapsedTopic != "":
		cause := "its input, the topic " + q.LapsedTopic + ", is not updated, because " + q.Lapse.Cause
		return f.degradedAfter(crashGrace, cause, q.Lapse.Remedy)
	case q.Drops.HasBroken():
		return f.with(condition.Degraded, "its result may be wrong, because "+q.LateLoss().Cause(),
			"SHOW QUERIES describes one; to go on without them, run "+q.LateLoss().AcceptStatement())
	case q.LacksLateRows():
		cause := human.Count(q.Late, "row came", "rows came") + " too late, and may be missing from its result"
		fix := fmt.Sprintf(`see those of the last week with: ottla sql 'SELECT * FROM "%s"'; `+
			"to include such rows, create it again with a longer grace or corrections; to go on without them, run %s",
			q.LateTopic(), q.LateLoss().AcceptStatement())
		return f.with(condition.Degraded, cause, fix)
	case q.InputLoss != nil:
		return f.with(condition.Degraded, "its input may be wrong, because "+q.InputLoss.Cause(),
			"to go on without them, run "+q.InputLoss.AcceptStatement())
	case q.Overdue != "":
		return f.with(condition.Degraded, "it keeps deleted rows beyond the deadline of its inputs: "+q.Overdue,
			"remove the cause, or raise ottla.delete.deadline.ms of its inputs")
	}
	return f
}
