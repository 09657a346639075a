package standbyctl

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

const (
	// verifiersPerBroker is low because a broker responds in order, so each request also waits for the earlier ones.
	verifiersPerBroker = 2
	// keptDifferences is how many are listed for each partition.
	keptDifferences = 10
)

// Verified is the result of comparing one partition with the source.
type Verified struct {
	Topic       string                 `json:"topic"`
	Partition   int32                  `json:"partition"`
	Records     int64                  `json:"records"` // that are equal
	Bytes       int64                  `json:"bytes"`
	Compacted   int64                  `json:"compacted"`
	Different   int64                  `json:"different"`
	Differences []standbyop.Difference `json:"differences,omitempty"` // the first ones
	// Error is why the comparison is incomplete.
	Error string `json:"error,omitempty"`
}

// VerifyProgress is how far Verify has come.
type VerifyProgress struct {
	Done, Partitions int
	Records, Bytes   int64
}

// Verify compares the mirror topics that match some patterns, or all, with the source. A partition that cannot be
// compared does not stop the others. observe is called by one goroutine at a time.
func (c *Cluster) Verify(
	ctx context.Context, name string, patterns []string, observe func(VerifyProgress),
) ([]Verified, error) {
	results, err := c.mirrorPartitions(ctx, name, patterns)
	if err != nil {
		return nil, err
	}
	cluster, err := c.Brokers(ctx)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	progress := VerifyProgress{Partitions: len(results)}
	add := func(done int, v standbyop.Verification) {
		mu.Lock()
		defer mu.Unlock()
		progress.Done += done
		progress.Records += v.Records
		progress.Bytes += v.Bytes
		observe(progress)
	}

	var g errgroup.Group
	g.SetLimit(verifiersPerBroker * max(len(cluster.Brokers), 1))
	for i := range results {
		g.Go(func() error {
			err := c.verifyPartition(ctx, name, &results[i], func(v standbyop.Verification) { add(0, v) })
			if err != nil {
				results[i].Error = err.Error()
			}
			if ctx.Err() == nil {
				add(1, standbyop.Verification{})
			}
			return ctx.Err()
		})
	}
	return results, g.Wait()
}

func (c *Cluster) mirrorPartitions(ctx context.Context, name string, patterns []string) (all []Verified, _ error) {
	selects, err := mirror.Filter{Include: patterns}.Selector()
	if err != nil {
		return nil, err
	}
	status, err := c.Status(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, t := range status.Topics {
		if t.State != mirror.Mirroring || !selects(t.Name) {
			continue
		}
		for index := range t.PartitionCount {
			all = append(all, Verified{Topic: t.Name, Partition: index})
		}
	}
	switch {
	case len(all) > 0:
		return all, nil
	case len(patterns) > 0:
		return nil, fmt.Errorf("no topic of standby %s matches %q", name, patterns)
	}
	return nil, fmt.Errorf("standby %s has no standby topics to compare", name)
}

func (c *Cluster) verifyPartition(
	ctx context.Context, name string, result *Verified, observe func(standbyop.Verification),
) error {
	req := standbyop.VerifyRequest{Name: name, Topic: result.Topic, Partition: result.Partition, To: model.NoOffset}
	for {
		v, err := request(ctx, c, WorkTime, func(ctx context.Context) (standbyop.Verification, error) {
			return c.verifyOnLeader(ctx, req)
		})
		if err != nil {
			return err
		}
		result.Records += v.Records
		result.Bytes += v.Bytes
		result.Compacted += v.Compacted
		result.Different += v.Different
		room := keptDifferences - len(result.Differences)
		result.Differences = append(result.Differences, v.Differences[:min(room, len(v.Differences))]...)
		observe(v)
		if v.Next >= v.To {
			return nil
		}
		if req.To != model.NoOffset && v.Next <= req.From && v.Resume == "" {
			return fmt.Errorf("the comparison does not advance beyond offset %d", req.From)
		}
		req.From = v.Next
		req.To = v.To
		req.Resume = v.Resume
	}
}

// verifyOnLeader returns a transient error if the leader has moved or stopped.
func (c *Cluster) verifyOnLeader(ctx context.Context, req standbyop.VerifyRequest) (v standbyop.Verification, _ error) {
	meta, err := c.metadata(ctx, req.Topic)
	if err != nil {
		return v, err
	}
	for _, t := range meta.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return v, err
		}
		for _, p := range t.Partitions {
			if p.Partition != req.Partition || p.Leader < 0 {
				continue
			}
			v, err = callOn[standbyop.Verification](ctx, c.client.Broker(int(p.Leader)), standbyop.Verify, req)
			if errclass.Unreachable(err) {
				err = errors.Join(kerr.LeaderNotAvailable, err)
			}
			return v, err
		}
	}
	return v, kerr.LeaderNotAvailable
}
