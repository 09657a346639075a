package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/bench/rig"
)

// settings apply to all brokers. They remove the initial rebalance delay, and keep sessions from
// expiring during a run.
var settings = []string{
	"group.initial.rebalance.delay.ms=0",
	"group.consumer.max.session.timeout.ms=1800000",
	"group.consumer.session.timeout.ms=1800000",
	"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
}

// start starts a broker on a copy of the log directory in from. The returned function removes the
// copy.
func (b *bench) start(ctx context.Context, side, from string) (*rig.Broker, func(), error) {
	dir, err := os.MkdirTemp(b.rig.Dir, "copy-")
	if err != nil {
		return nil, nil, err
	}
	clean := func() { _ = os.RemoveAll(dir) }
	if err := os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(from, "data"))); err != nil {
		clean()
		return nil, nil, err
	}
	kind := rig.Ottla
	more := settings
	switch side {
	case kafka:
		kind = rig.Kafka
	case synced:
		more = append([]string{"log.flush.interval.messages=1"}, settings...)
	}
	r, err := b.rig.Start(ctx, kind, dir, more...)
	if err != nil {
		clean()
		return nil, nil, err
	}
	return r, clean, nil
}

// fill creates a log directory with the single-partition topic t and a __consumer_offsets topic of
// the given size. If more is not nil, it is called to add data.
func (b *bench) fill(ctx context.Context, partitions int, more func(c *clients) error) (string, error) {
	dir, err := os.MkdirTemp(b.rig.Dir, "filled-")
	if err != nil {
		return "", err
	}
	r, err := b.rig.Start(ctx, rig.Ottla, dir,
		append([]string{fmt.Sprintf("offsets.topic.num.partitions=%d", partitions)}, settings...)...)
	if err != nil {
		return "", err
	}
	c, err := b.dial(r.Addr)
	if err == nil {
		defer c.close()
		create := kmsg.NewPtrCreateTopicsRequest()
		t := kmsg.NewCreateTopicsRequestTopic()
		t.Topic = topic
		t.NumPartitions = 1
		t.ReplicationFactor = 1
		create.Topics = append(create.Topics, t)
		create.TimeoutMillis = 10000
		err = c.one(create, 7, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
		})
	}
	if err == nil {
		err = c.awaitCoordinator(ctx, r, b.group(0))
	}
	if err == nil && more != nil {
		err = more(c)
	}
	return dir, errors.Join(err, r.Stop(false))
}

const topic = "t"

func (b *bench) group(i int) string { return fmt.Sprintf("group-%07d", i) }

// one sends a single request and returns its error. A Kafka error leaves the connection usable.
func (c *clients) one(req kmsg.Request, version int16, code func(kmsg.Response) int16) error {
	f := encode(req, version)
	var got int16
	err := c.runConn(0, c.conns[0], []frame{f}, responseFor(req), func(_ int, resp kmsg.Response) error {
		got = code(resp)
		return nil
	})
	return errors.Join(err, kerr.ErrorForCode(got))
}

// awaitCoordinator waits until the group's coordinator is loaded and serves requests.
func (c *clients) awaitCoordinator(ctx context.Context, r *rig.Broker, group string) error {
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.CoordinatorKeys = []string{group}
	fetch := kmsg.NewPtrOffsetFetchRequest()
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = group
	g.MemberEpoch = -1
	fetch.Groups = append(fetch.Groups, g)
	return r.Poll(ctx, func() error {
		err := c.one(find, 4, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.FindCoordinatorResponse).Coordinators[0].ErrorCode
		})
		if err != nil {
			return err
		}
		return c.one(fetch, 8, func(resp kmsg.Response) int16 {
			return resp.(*kmsg.OffsetFetchResponse).Groups[0].ErrorCode
		})
	})
}

// sample is a snapshot of CPU time and memory.
type sample struct {
	at          time.Time
	broker, own time.Duration
	memory      int64
}

func takeSample(r *rig.Broker) sample { return sample{time.Now(), r.CPU(), rig.OwnCPU(), r.Resident()} }

func (b *bench) head(text string) {
	fmt.Fprintf(b.out,
		"\n%s\nside\twhat\trequests\twall\tper second\tbroker CPU\tper broker CPU second\tclient CPU\tresident\n", text)
}

// row prints the cost of n requests between two samples.
func (b *bench) row(side, what string, n int, from, to sample) {
	wall := to.at.Sub(from.at)
	cpu := to.broker - from.broker
	rate := func(d time.Duration) string {
		if d <= 0 {
			return "-"
		}
		return fmt.Sprintf("%.0f", float64(n)/d.Seconds())
	}
	fmt.Fprintf(b.out, "%s\t%s\t%d\t%.2f s\t%s\t%.2f s\t%s\t%.2f s\t%d MB\n", side, what, n, wall.Seconds(), rate(wall),
		cpu.Seconds(), rate(cpu), (to.own - from.own).Seconds(), to.memory/1e6)
	b.out.Flush()
}

// each runs measure on every broker in sequence, each on a copy of a log directory without groups.
func (b *bench) each(ctx context.Context, measure func(side string, r *rig.Broker, c *clients) error) error {
	filled, err := b.fill(ctx, 50, nil)
	if err != nil {
		return err
	}
	for _, side := range b.sides {
		err := func() error {
			r, clean, err := b.start(ctx, side, filled)
			if err != nil {
				return err
			}
			defer clean()
			c, err := b.dial(r.Addr)
			if err == nil {
				defer c.close()
				err = c.awaitCoordinator(ctx, r, b.group(0))
			}
			if err == nil {
				err = measure(side, r, c)
			}
			return errors.Join(err, r.Stop(true))
		}()
		if err != nil {
			return fmt.Errorf("%s: %w", side, err)
		}
	}
	return os.RemoveAll(filled)
}

// measureRounds sends the same requests for the configured number of rounds and prints their cost.
func (b *bench) measureRounds(
	ctx context.Context, side, what string, r *rig.Broker, c *clients, frames []frame, like kmsg.Response,
	code func(kmsg.Response) int16,
) error {
	check := func(_ int, resp kmsg.Response) error { return kerr.ErrorForCode(code(resp)) }
	// The first round warms up the JIT compiler and the buffers, and is not measured.
	if err := c.round(ctx, frames, like, check); err != nil {
		return err
	}
	from := takeSample(r)
	for range b.rounds {
		if err := c.round(ctx, frames, like, check); err != nil {
			return err
		}
	}
	b.row(side, what, b.rounds*len(frames), from, takeSample(r))
	return nil
}
