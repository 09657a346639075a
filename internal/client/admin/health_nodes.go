package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/condition"
)

// largeBatch is about the size of the largest batch that the defaults allow. A disk without space
// for it rejects writes.
const largeBatch = 1 << 20

// nodeHealth returns the problems of all nodes, and the checks for which they have not provided the input.
func (s *Cluster) nodeHealth() (out []Problem) {
	for _, n := range s.nodes {
		out = append(out, s.problemsOf(n)...)
	}
	return append(out, Summarize(s.skippedHealth())...)
}

// problemsOf returns the problems of a node, without those of its parts.
func (s *Cluster) problemsOf(n nodeState) (out []Problem) {
	name := n.name()
	b := deref(s.Broker(n.id))
	conditions := n.ownConditions()
	switch {
	case n.report != nil:
	case n.silent() && (n.fenced || b.State != "live"):
		return nil // being fenced explains it
	case errors.Is(n.err, kerr.ClusterAuthorizationFailed) || IsUnsupported(n.err):
		return nil // nodeHealth reports the former once
	case n.silent():
		return s.silentBroker(b, n.err)
	case n.err != nil:
		return Check{Subject: name, Right: describeCluster, Remedy: "check the broker's log"}.Skipped(n.err)
	default:
		conditions = dirConditions(n.dirs, b.reserve)
	}
	for _, c := range conditions {
		if !s.repeatsClusterProblem(c) {
			out = append(out, Problem{Level(c.Level), name + ": " + c.What, c.Fix})
		}
	}
	if n.staleAt > 0 {
		out = append(out, Problem{
			Level: Bad,
			What: fmt.Sprintf("%s has stopped applying metadata at offset %d of %d, so it misses changes of leaders",
				name, n.report.MetadataOffset, n.staleAt),
			Fix: "check the broker's disk and log, and the network between it and the active controller",
		})
	}
	return out
}

// repeatsClusterProblem reports whether Health states a node's condition for the whole cluster.
func (s *Cluster) repeatsClusterProblem(c condition.Condition) bool {
	return c.Kind == condition.BelowMinISR &&
		slices.ContainsFunc(s.Partitions, func(p Partition) bool { return p.belowMinISR() })
}

// silentBroker describes a live broker that has sent no response.
func (s *Cluster) silentBroker(b Broker, err error) []Problem {
	if unreachable := (*UnreachableError)(nil); errors.As(s.QuorumErr, &unreachable) && unreachable.Broker == b.ID {
		return nil // quorumHealth reports it
	}
	what := fmt.Sprintf("broker %d at %s is listed as live, but does not respond", b.ID, b.Address)
	var op *net.OpError
	switch {
	case errors.Is(err, context.DeadlineExceeded):
	case errors.As(err, &op) && op.Op == "dial":
		what = (&UnreachableError{Broker: b.ID, Address: b.Address, Err: err}).Error()
	default:
		what = fmt.Sprintf("%s: %v", what, err)
	}
	if errclass.Untrusted(err) {
		return []Problem{{Bad, what, fixUntrusted}}
	}
	return []Problem{{Bad, what, fixSilent}}
}

const fixUntrusted = "replace the broker's certificate, or add its CA to this client's truststore"

const fixSilent = "check the broker's process, disk and log, and the network between this machine and it"

// dirConditions derives the conditions of a broker that reports none from its log directories.
// reserve is the free space that it keeps for itself.
func dirConditions(dirs []kmsg.DescribeLogDirsResponseDir, reserve int64) (found []condition.Condition) {
	for _, d := range dirs {
		name := "log directory " + d.Dir
		sized := d.TotalBytes > 0 && d.UsableBytes >= 0
		switch err := kerr.ErrorForCode(d.ErrorCode); {
		case err != nil:
			found = append(found, condition.New(condition.DiskFailed, fmt.Sprintf("%s is offline: %v", name, err)))
		case sized && d.UsableBytes < min(reserve, d.TotalBytes/2)+largeBatch:
			found = append(found, condition.New(condition.DiskFull, name+" is full, and rejects writes"))
		}
	}
	return found
}

// responsive returns the live brokers from which further checks can expect a response.
func (s *Cluster) responsive() (ids []int32) {
	for _, b := range s.Brokers {
		hangs := slices.ContainsFunc(s.nodes, func(n nodeState) bool {
			return n.id == b.ID && (n.silent() || n.has(condition.DiskStalled))
		})
		if b.State == "live" && !hangs {
			ids = append(ids, b.ID)
		}
	}
	return ids
}
