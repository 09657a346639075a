package consumer

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// ownLeaveTimeout is how long a member tries to leave on its own connection.
	ownLeaveTimeout = time.Second
	// describeInterval is the time between two checks of a rebalance.
	describeInterval = 200 * time.Millisecond
)

// leave removes the member from its group, and closes its client.
//
// franz-go leaves only after a pending JoinGroup has returned, which another member can delay for minutes. The
// coordinator would count the abandoned request as a member, and give it partitions. The consumer's other client
// therefore removes such a member. It is the second choice, because its token may have expired since the last request.
func (m *member) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	own, cancelOwn := context.WithTimeout(ctx, ownLeaveTimeout)
	defer cancelOwn()
	err := m.client.LeaveGroupContext(own)
	m.abandon()
	m.client.Close()
	id, _ := m.client.GroupMetadata()
	if err == nil || id == "" {
		return
	}

	c := m.consumer
	request := kmsg.NewPtrLeaveGroupRequest()
	request.Group = c.cfg.Group
	request.Members = []kmsg.LeaveGroupRequestMember{{MemberID: id}}
	response, err := request.RequestWith(ctx, c.client.Load())
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	if err != nil {
		c.cfg.Log.Warn("cannot leave the group; it will wait for the member's session timeout", "err", err)
	}
}

// Shutdown is Close for a node that is about to stop. It also waits briefly for the rebalance that follows.
//
// As in Kafka, a coordinator stores the members of a classic group only at the end of a rebalance. If the stopping node
// is the coordinator, its successor would otherwise load the member that has left, and wait for its session timeout.
func (c *Consumer) Shutdown() {
	defer c.Close()
	c.cancel()
	c.mu.Lock()
	isMember := c.member != nil
	c.mu.Unlock()
	if !isMember {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	c.releaseAll()
	retry.Every(describeInterval).Until(ctx, func() bool { return !c.groupRebalances(ctx) })
}

// groupRebalances reports whether the group is known to be in PreparingRebalance or CompletingRebalance.
func (c *Consumer) groupRebalances(ctx context.Context) bool {
	request := kmsg.NewPtrDescribeGroupsRequest()
	request.Groups = []string{c.cfg.Group}
	response, err := request.RequestWith(ctx, c.client.Load())
	return err == nil && len(response.Groups) == 1 && strings.HasSuffix(response.Groups[0].State, "Rebalance")
}
