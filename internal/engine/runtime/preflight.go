package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// A preflight compares an instance with what the cluster holds, before the instance joins its group. If each task made
// these checks when it opens, other tasks would commit meanwhile. A rejected deployment would then leave records of its
// own format in the repartition topics, and the previous deployment could not simply be started again.
type preflight struct {
	*session
	conn  *conn
	group *coordinator
	// committed has all offsets of the group, also for topics that the topology no longer reads.
	committed positions
	samples   map[string]task.Placement // by topic
}

// errOthersRunning marks a failed check that may pass once the other members of the group have left or committed.
var errOthersRunning = errors.New("other instances of the application are running")

// runPreflight checks the instance, and commits the start of an application with Config.FromEnd.
func (s *session) runPreflight(ctx context.Context, c *conn) error {
	for _, check := range s.cfg.Checks {
		err := c.retry(ctx, func() error {
			err := check(ctx, c.cl, s.cfg.ID)
			if errclass.Unreachable(err) {
				return transportError{err}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if !s.cfg.FromEnd && len(s.plan.Topology.Contents) == 0 && len(s.keyedInputs()) == 0 {
		return nil
	}
	p := &preflight{session: s, conn: c, group: &coordinator{conn: c, key: s.cfg.ID, kind: groupCoordinator}}
	// A member may have crashed, and stays in the group for its session timeout. Or it has started just before this
	// instance, and is about to commit.
	deadline := time.Now().Add(2 * s.cfg.SessionTimeout)
	return c.retry(ctx, func() error {
		err := p.attempt(ctx)
		if errors.Is(err, errOthersRunning) && time.Now().Before(deadline) {
			return transportError{err}
		}
		return err
	})
}

func (p *preflight) attempt(ctx context.Context) (err error) {
	if p.committed, err = fetchOffsets(ctx, p.group, nil, false); err != nil {
		return fmt.Errorf("group %q: %w", p.cfg.ID, err)
	}
	p.samples = map[string]task.Placement{}
	if err := p.checkContents(ctx); err != nil {
		return err
	}
	if err := p.checkPlacement(ctx); err != nil {
		return err
	}
	if err := p.startKeyGroups(ctx); err != nil {
		return err
	}
	if err := p.checkReturned(ctx); err != nil {
		return err
	}
	if err := p.checkAbandoned(ctx); err != nil {
		return err
	}
	p.checkMoved()
	return p.commitStart(ctx)
}

// hasOffsets reports whether the group has committed an offset for a topic.
func (p *preflight) hasOffsets(topic *topology.Topic) bool {
	for partition := range topic.Partitions {
		if _, ok := p.committed[partitionID{topic.Name, partition}]; ok {
			return true
		}
	}
	return false
}

// othersRunning reports whether the group has members of another instance.
func (p *preflight) othersRunning(ctx context.Context) (found bool, err error) {
	isOther := func(m kmsg.DescribeGroupsResponseGroupMember) bool {
		return m.InstanceID == nil || !strings.HasPrefix(*m.InstanceID, p.cfg.ID+"-"+p.storage.instance)
	}
	err = p.group.call(ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups = []string{p.cfg.ID}
		resp, err := send[*kmsg.DescribeGroupsResponse](p.conn.ctx, node, req)
		if err != nil {
			return err
		}
		for _, g := range resp.Groups {
			found = slices.ContainsFunc(g.Members, isOther)
			err = kerr.ErrorForCode(g.ErrorCode)
		}
		return err
	})
	if errors.Is(err, kerr.GroupIDNotFound) {
		return false, nil
	}
	return found, err
}

// holdsData reports whether a changelog has records, or a repartition topic has records that have not been processed.
// The offsets alone do not show that, because transaction markers and watermark records take offsets too.
func (p *preflight) holdsData(ctx context.Context, c *conn, topic string) (found bool, err error) {
	for partition := int32(0); int(partition) < len(c.topic(topic).Leaders) && !found && err == nil; partition++ {
		id := partitionID{topic, partition}
		err = c.scan(ctx, id, p.committed[id].Offset, func(r *kgo.Record) bool {
			found = r.Key != nil || len(r.Headers) != 1 || r.Headers[0].Key != task.MarkHeader
			return !found
		})
	}
	return found, err
}

// scan passes the committed records of a partition to visit, from an offset or the log start to the present end, until
// visit returns false. A record is valid only during the call.
func (c *conn) scan(ctx context.Context, id partitionID, from int64, visit func(*kgo.Record) bool) error {
	start, err := c.listOffset(ctx, id, fetch.Earliest, fetch.ReadUncommitted)
	if err != nil {
		return err
	}
	end, err := c.listOffset(ctx, id, fetch.Latest, fetch.ReadCommitted)
	if err != nil || max(start, from) >= end {
		return err
	}
	bounds := fetch.Range{From: fetch.At(max(start, from)), To: end}
	topic := fetch.NewTopic(c.cluster, id.topic)
	err = fetch.ScanRange(ctx, topic, id.partition, bounds, fetch.Config{}, func(r *kgo.Record) error {
		if !visit(r) {
			return errScanStopped
		}
		return nil
	})
	if errors.Is(err, errScanStopped) {
		return nil
	}
	return id.wrap(needs("Read", err))
}

var errScanStopped = errors.New("the scan was stopped")
