package migrate_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/metadata/migrate"
)

// voter is a controller in a simulated hand-over. Its report is durable, and its log is a number.
type voter struct {
	migrate.Report
	log, snapshot uint64
}

func newVoters(n int, stage migrate.Stage, rng *rand.Rand) []*voter {
	var list []migrate.Voter
	for id := range int32(n) {
		list = append(list, migrate.Voter{ID: id})
	}
	var voters []*voter
	for id := range int32(n) {
		v := &voter{log: rng.Uint64N(3)}
		v.Node = id
		v.Directory = fmt.Sprint("directory-", id)
		v.Voters = list
		v.Stage = stage
		voters = append(voters, v)
	}
	return voters
}

// perform makes a move as package node does.
func (v *voter) perform(move migrate.Move, voters []*voter) {
	switch move.Kind {
	case migrate.SealLog:
		v.Stage = v.Stage.Next()
		v.Seal = &migrate.Seal{Token: fmt.Sprint(v.Stage, v.Node), Term: 1, Index: v.log, Epoch: 10 + v.Node}
	case migrate.Decide:
		v.snapshot = v.log
		v.Decision = &move.Decision
	case migrate.Adopt:
		v.snapshot = voters[move.From.ID].snapshot
		v.Decision = &move.Decision
	case migrate.Install:
		v.log = v.snapshot
		v.Stage = v.Stage.Next()
		v.Seal = nil
	}
}

// In each round one voter sees an arbitrary subset of the others, as if they had crashed or the network
// had failed. Every record is durable, so a crash of the voter itself is a round in which it does not move.
func TestAHandOverKeepsTheLongestLogAndNeverHasTwoQuorums(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		from := []migrate.Stage{migrate.Following, migrate.OttlaQuorum}[seed%2]
		to := from.Next().Next()
		voters := newVoters([]int{1, 3, 5}[seed%3], from, rng)
		voters[0].Leaving = from == migrate.OttlaQuorum
		var longest uint64
		for _, v := range voters {
			longest = max(longest, v.log)
		}
		stages := map[migrate.Stage]int{}
		decisions := 0
		for round := 0; stages[to] < len(voters); round++ {
			if round > 10_000 {
				t.Fatalf("seed %d: no progress: %v", seed, stages)
			}
			v := voters[rng.IntN(len(voters))]
			peers := map[int32]migrate.Report{}
			for _, other := range voters {
				if other != v && rng.IntN(4) > 0 {
					peers[other.Node] = other.Report
				}
			}
			move := migrate.NextMove(v.Report, peers)
			if move.Kind == migrate.Decide {
				decisions++
			}
			v.perform(move, voters)
			clear(stages)
			for _, v := range voters {
				stages[v.Stage]++
			}
			if stages[from] > 0 && stages[to] > 0 || decisions > 1 {
				t.Fatalf("seed %d: stages %v after %d decisions", seed, stages, decisions)
			}
			if v.Leaving && stages[from]+stages[from.Next()] > 0 && migrate.MayRelease(v.Report, peers, false) {
				t.Fatalf("seed %d: a release is allowed in the stages %v", seed, stages)
			}
		}
		for _, v := range voters {
			if v.log != longest || v.Decision.Epoch != 10+int32(len(voters)) {
				t.Fatalf("seed %d: node %d has log %d in epoch %d, want log %d",
					seed, v.Node, v.log, v.Decision.Epoch, longest)
			}
		}
	}
}

func TestNoHandOverStartsUnlessAllVotersAgree(t *testing.T) {
	for name, spoil := range map[string]func(peers map[int32]migrate.Report, self *migrate.Report){
		"a voter runs Kafka": func(peers map[int32]migrate.Report, _ *migrate.Report) { delete(peers, 1) },
		"a voter is being released": func(peers map[int32]migrate.Report, _ *migrate.Report) {
			r := peers[1]
			r.Leaving = true
			peers[1] = r
		},
		"other voters": func(peers map[int32]migrate.Report, _ *migrate.Report) {
			r := peers[1]
			r.Voters = r.Voters[:2]
			peers[1] = r
		},
		"another directory": func(
			_ map[int32]migrate.Report, self *migrate.Report,
		) {
			self.Voters[1].Directory = "lost"
		},
		"not a voter": func(_ map[int32]migrate.Report, self *migrate.Report) { self.Node = 7 },
	} {
		voters := newVoters(3, migrate.Following, rand.New(rand.NewPCG(1, 1)))
		peers := map[int32]migrate.Report{1: voters[1].Report, 2: voters[2].Report}
		if move := migrate.NextMove(voters[0].Report, peers); move.Kind != migrate.SealLog {
			t.Fatalf("with all voters: %+v", move)
		}
		spoil(peers, &voters[0].Report)
		if move := migrate.NextMove(voters[0].Report, peers); move.Kind != migrate.Stay || move.Why == "" {
			t.Errorf("%s: %+v", name, move)
		}
	}
}

func TestTheWayBackNeedsTheFeatureLevelsOfTheHandOver(t *testing.T) {
	peers := map[int32]migrate.Report{
		1: {Record: migrate.Record{Decision: &migrate.Decision{Features: map[string]int16{"metadata.version": 21}}}},
	}
	for raised, levels := range map[bool]map[string]int16{
		false: {"metadata.version": 21},
		true:  {"metadata.version": 21, "group.version": 1},
	} {
		if err := migrate.CheckFeatures(levels, migrate.Report{}, peers); (err != nil) != raised {
			t.Errorf("%v: %v", levels, err)
		}
	}
}
