package workcheck

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/worker/store"
)

// javaAssessments judges the connectors of the Java cluster by the statuses that Ottla's workers publish.
func (c connectCluster) javaAssessments(now time.Time) (found []assessment) {
	for name, record := range c.javaNames {
		status, isCurrent := c.javaStatus(name)
		f := working(condition.Connector, name)
		switch {
		case record.Moving():
			found = append(found, c.judgeMove(f, record.Move, now))
		case !isCurrent:
			found = append(found, c.judgeUnreported(f, record, now))
		case status.Connector.Details.Unreachable:
			found = append(found, f.failedAfter(restartGrace, status.Connector.Trace,
				"check the Java workers, and the ottla.connect.java.* properties of Ottla's workers"))
		default:
			found = append(found, judgeConnector(status, nil, now)...)
		}
	}

	// A connector that was created directly on the Java cluster gets no record if Ottla has one with its name.
	for _, own := range c.connectors {
		_, isRecorded := c.javaNames[own.Name]
		if _, onJava := c.javaStatus(own.Name); onJava && !isRecorded {
			found = append(found, working(condition.Connector, own.Name).degradedAfter(restartGrace,
				"the Java cluster has a connector with the same name", "delete one of them"))
		}
	}
	return found
}

func (c connectCluster) javaStatus(name string) (_ connectstatus.Status, isCurrent bool) {
	published := c.javaStatuses[name]
	_, isCurrent = c.workers.plan.Workers[published.Member]
	return published.Status, isCurrent
}

// judgeMove keeps a connector that a move has stopped from passing for one that a user has.
func (c connectCluster) judgeMove(f assessment, move store.Move, now time.Time) assessment {
	_, hasWorker := c.workers.plan.Workers[move.Lease.Member]
	if hasWorker && now.UnixMilli() < move.Lease.Until {
		return f.with(condition.Starting, "it is being moved to the runtime "+move.To, "")
	}
	return f.degradedAfter(restartGrace, "its move to the runtime "+move.To+" is incomplete",
		fmt.Sprintf("%s prints the command that finishes it", finding.Ottla("connect status %s", f.Name)))
}

// judgeUnreported is for a connector without a current status. It may be running, so that is only a warning.
func (c connectCluster) judgeUnreported(f assessment, record store.JavaName, now time.Time) assessment {
	const unknown = "its state on the Java cluster is unknown, because "
	switch {
	case c.workers.members == 0:
		return f.degradedAfter(restartGrace, unknown+"no Ottla worker is running",
			"start a worker with ottla.connect.java.url")
	case now.UnixMilli() < record.ReservedUntil:
		return f.with(condition.Starting, "it is being created on the Java cluster", "")
	}
	// The fix must not be to delete it, because it may still be running on a live Java cluster.
	return f.degradedAfter(handoverGrace, unknown+"no worker reports it",
		fmt.Sprintf("it may be running: see %s, and check that the workers are upgraded and have "+
			"ottla.connect.java.url", finding.Ottla("connect status %s", f.Name)))
}
