package consumer

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/bubble"
)

// pair returns the two members of a stable group.
func (f fixture) pair(cfg Config) (first, second *Consumer) {
	first = f.subscribe(cfg)
	second = f.subscribe(cfg)
	bubble.Elapse(requestTimeout)
	f.expectGroup("Stable", 2)
	return first, second
}

func (f fixture) expectGroup(state string, members int) {
	f.T.Helper()
	groups, err := f.Admin().DescribeGroups(f.Context(), "g")
	f.check(err)
	if g := groups["g"]; g.State != state || len(g.Members) != members {
		f.T.Fatalf("the group is %s with %d members, want %s with %d", g.State, len(g.Members), state, members)
	}
}

func TestGroupResumesSoonAfterACrash(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		crashed, _ := f.pair(Config{})
		crashed.member.abandon()
		bubble.Elapse(12 * time.Second)
		f.expectGroup("Stable", 1)
	})
}

func TestMemberLeavesDuringItsJoin(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		crashed, _ := f.pair(Config{SessionTimeout: time.Minute})
		crashed.member.abandon()
		joining := f.subscribe(Config{})
		bubble.Elapse(time.Second)
		f.expectGroup("PreparingRebalance", 3)
		joining.Close()
		f.expectGroup("PreparingRebalance", 2)
	})
}

func TestShutdownCommitsAndAwaitsTheRebalance(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		f.write(f.Client(), "t", 3, 1)
		reader, other := f.pair(Config{Reset: ResetEarliest, AutoCommit: true})
		assigned, err := reader.Assignment(f.Context())
		f.check(err)
		if len(assigned) == 0 {
			reader, other = other, reader
		}
		f.expect(reader, 0)
		f.expect(reader, 1)
		reader.Shutdown()
		f.expectGroup("Stable", 1)
		f.expect(other, 1, 2) // the reader has not confirmed its last response
	})
}

func TestRejoinKeepsUncommittedPositions(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		f.write(f.Client(), "t", 2, 1)
		c := f.subscribe(Config{Reset: ResetEarliest})
		f.expect(c, 0)
		f.check(c.Rejoin(f.Context(), f.Client().Opts()))
		f.expect(c, 1)
		f.expectGroup("Stable", 1)
	})
}
