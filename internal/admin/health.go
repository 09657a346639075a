package admin

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/controller"
	"ottla.dev/ottla/internal/human"
)

// Health checks the partitions, brokers and controller quorum, and returns the problems found.
func (s *Cluster) Health() (out []Problem) {
	check := func(level Level, affected func(*Partition) bool, format, fix string) {
		n := 0
		first := ""
		for i := range s.Partitions {
			if p := &s.Partitions[i]; affected(p) {
				if n++; n == 1 {
					first = p.String()
				}
			}
		}
		if n > 0 {
			out = append(out, Problem{
				level, fmt.Sprintf(format, human.Count(n, "partition", "partitions"), first), fix,
			})
		}
	}
	check(Bad, func(p *Partition) bool { return p.Leader < 0 },
		"%s without a leader (first: %s)",
		"start the brokers that hold the replicas; `ottla topic describe` lists them")
	check(Bad, func(p *Partition) bool { return p.Leader >= 0 && len(p.ISR) < min(p.MinISR, len(p.Replicas)) },
		"%s below min.insync.replicas (first: %s): writes with acks=all are rejected", "")
	check(Warn, func(p *Partition) bool { return p.Leader >= 0 && p.outOfSync() > 0 },
		"%s under-replicated (first: %s)", "")
	check(Warn, func(p *Partition) bool {
		return s.orphanFix(p) == "" &&
			slices.ContainsFunc(p.Replicas, func(id int32) bool { return s.Broker(id) == nil })
	}, "%s with replicas on unregistered brokers (first: %s)",
		"run `ottla cluster rebalance --execute` to reassign them")
	for _, fix := range []string{fixOffline, fixTooFew} {
		check(
			Warn,
			func(p *Partition) bool { return s.orphanFix(p) == fix },
			"%s with replicas on unregistered brokers that a rebalance cannot replace (first: %s)",
			fix,
		)
	}
	check(Warn, func(p *Partition) bool { return len(p.Replicas) > 1 && p.MinISR >= len(p.Replicas) },
		"%s with min.insync.replicas at or above the replication factor (first: %s): "+
			"stopping any replica's broker blocks writes with acks=all",
		"")
	check(Warn, func(p *Partition) bool {
		return p.Leader >= 0 && p.outOfSync() == 0 && !p.Reassigning() && len(p.Replicas) > 0 &&
			p.Leader != p.Replicas[0]
	}, "%s not led by the preferred replica (first: %s): automatic leader rebalancing corrects this within minutes", "")
	for _, b := range s.Brokers {
		if b.State != "live" {
			out = append(out, Problem{
				Warn,
				fmt.Sprintf("broker %d at %s is fenced: it is registered but not serving clients", b.ID, b.Address),
				"",
			})
		}
		if b.Task == controller.TaskDrain && b.Replicas > 0 {
			out = append(out, Problem{
				Warn,
				fmt.Sprintf("broker %d is being drained: it receives no new replicas and still has %s",
					b.ID, human.Count(b.Replicas, "replica", "replicas")),
				fmt.Sprintf("to cancel the drain, run `ottla cluster add %d --execute`", b.ID),
			})
		}
	}
	if s.ReassignmentsErr != nil && s.QuorumErr == nil {
		out = append(out, Problem{Warn, s.ReassignmentsErr.Error(), ""})
	}
	return append(out, s.quorumHealth()...)
}

// quorumHealth checks the controller quorum.
func (s *Cluster) quorumHealth() (out []Problem) {
	if unreachable := (*UnreachableError)(nil); errors.As(s.QuorumErr, &unreachable) {
		out = append(out, Problem{Bad, unreachable.Error(), ""})
	} else if s.QuorumErr != nil {
		out = append(out, Problem{
			Bad,
			fmt.Sprintf("no active controller (%v): metadata changes and leader elections are not possible",
				s.QuorumErr),
			"start a majority of the controllers",
		})
	}
	if len(s.Voters) > 0 && s.ActiveController < 0 {
		out = append(out, Problem{Bad, "the controller quorum has no leader: metadata changes are not possible", ""})
	}
	var down []int32
	for _, v := range s.Voters {
		if !v.Healthy() {
			down = append(down, v.ID)
		}
	}
	if up, majority := len(s.Voters)-len(down), len(s.Voters)/2+1; len(down) > 0 && up <= majority {
		state := "one more failure loses the majority"
		if up < majority {
			state = "it has no majority"
		}
		out = append(out, Problem{
			Bad,
			fmt.Sprintf("the controller quorum has %d of %d voters up, and %s; down or lagging: %s",
				up, len(s.Voters), state, human.IDs(down)),
			"",
		})
	}
	for _, v := range s.Voters {
		if v.Silent < 0 {
			out = append(out, Problem{
				Warn,
				fmt.Sprintf("controller %d has not contacted the active controller since the last election", v.ID),
				"",
			})
		} else if !v.Healthy() {
			out = append(out, Problem{
				Warn,
				fmt.Sprintf("controller %d is %d records behind; its last contact was %d ms ago",
					v.ID, v.Lag, v.Silent),
				"",
			})
		}
	}
	return out
}

// RestartCheck returns the reasons why a broker or controller should not be stopped now.
func (s *Cluster) RestartCheck(id int32) (out []Problem) {
	var offline, belowMinISR, adding []string
	for _, p := range s.Partitions {
		if slices.Contains(p.Adding, id) {
			adding = append(adding, p.String())
		}
		if !slices.Contains(p.Replicas, id) {
			continue
		}
		others := len(p.ISR)
		if slices.Contains(p.ISR, id) {
			others--
		}
		switch {
		case others == 0:
			offline = append(offline, p.String())
		case others < min(p.MinISR, len(p.Replicas)):
			belowMinISR = append(belowMinISR, p.String())
		}
	}
	add := func(names []string, format string) {
		if len(names) > 0 {
			out = append(out, Problem{
				Bad, fmt.Sprintf(format, human.Count(len(names), "partition", "partitions"), names[0]), "",
			})
		}
	}
	add(offline, "%s would have no in-sync replica (first: %s)")
	add(belowMinISR, "%s would fall below min.insync.replicas and reject writes with acks=all (first: %s)")
	add(adding, "the broker is the target of a running reassignment of %s (first: %s)")
	if s.QuorumErr != nil {
		out = append(out, Problem{
			Bad, fmt.Sprintf("the state of the controller quorum is unknown: %v", s.QuorumErr), "",
		})
	} else if s.ReassignmentsErr != nil {
		out = append(out, Problem{Bad, s.ReassignmentsErr.Error(), ""})
	}
	up := 0
	voter := false
	for _, v := range s.Voters {
		if v.ID == id {
			voter = true
		} else if v.Healthy() {
			up++
		}
	}
	if voter && len(s.Voters) > 1 && 2*up <= len(s.Voters) {
		out = append(out, Problem{
			Bad,
			fmt.Sprintf("the controller quorum would lose its majority: only %d of the %d other voters are caught up",
				up, len(s.Voters)-1),
			"",
		})
	}
	return out
}
