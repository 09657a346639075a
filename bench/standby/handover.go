package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// runTime is how long the applications run at the source. After their first commit, at five seconds, it leaves time
// for a checkpoint with their offsets, and for records beyond that.
const runTime = 11 * time.Second

// A handover is one run in which applications move from the source to the standby.
type handover struct {
	source, standby *site
	applications    []*application
	table           *table

	// abandon stops the applications at the source at once.
	abandon func()
	running sync.WaitGroup
	errs    []error // by application
}

// repeat returns a measurement that calls move in each turn, with new clusters and running applications.
func (b *bench) repeat(move func(context.Context, *handover) error) func(context.Context) error {
	return func(ctx context.Context) error {
		t := newTable()
		for range b.turns {
			err := b.withSites(ctx, func(source, standby *site) error {
				h := &handover{source: source, standby: standby, table: t}
				return h.run(ctx, b.switchPartitions, move)
			})
			if err != nil {
				return err
			}
		}
		t.print()
		return nil
	}
}

func (h *handover) run(ctx context.Context, partitions int, move func(context.Context, *handover) error) error {
	topics, err := h.source.createTopics(ctx, "application", partitions, replicas)
	if err != nil {
		return err
	}
	if err := h.standby.follow(ctx, h.source, topics, replicas); err != nil {
		return err
	}
	defer h.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	atSource, abandon := context.WithCancel(ctx)
	defer abandon()
	h.abandon = abandon
	h.errs = make([]error, len(topics))
	for i, topic := range topics {
		a := newApplication(topic)
		h.applications = append(h.applications, a)
		h.running.Go(func() {
			if h.errs[i] = a.runAtSource(atSource, h.source); h.errs[i] == nil {
				h.errs[i] = a.runAtStandby(ctx, h.standby)
			}
		})
	}
	if err := retry.Sleep(ctx, runTime); err != nil {
		return err
	}
	return move(ctx, h)
}

// execute runs a command at the standby, and waits for the applications. It returns how long the command took.
func (h *handover) execute(ctx context.Context, name string, flags ...string) (time.Duration, error) {
	began := time.Now()
	if err := h.standby.command(ctx, name, flags...); err != nil {
		return 0, err
	}
	took := time.Since(began)
	h.running.Wait()
	return took, cmp.Or(h.errs...)
}

func (h *handover) count(matches func(entry) bool) (n int) {
	for _, a := range h.applications {
		n += a.count(matches)
	}
	return n
}

// switchOver fails unless each record has been read once.
func switchOver(ctx context.Context, h *handover) error {
	reverse := filepath.Join(h.standby.dir, "reverse.properties")
	if err := os.WriteFile(reverse, []byte("bootstrap.servers="+strings.Join(h.standby.far, ",")), 0o600); err != nil {
		return err
	}
	took, err := h.execute(ctx, "promote", "--reverse-config", reverse)
	if err != nil {
		return err
	}
	lost := h.count(entry.isUnread)
	repeated := h.count(entry.isRepeated)
	if lost > 0 || repeated > 0 {
		return fmt.Errorf("%d records were lost, and %d repeated", lost, repeated)
	}
	outage := lastWritable(h.applications).Sub(firstRejected(h.applications))
	h.table.add("switch-over: from the first rejected write until writable, s", outage.Seconds())
	h.table.add("switch-over: the whole command, s", took.Seconds())
	h.table.add("switch-over: records, each read once", float64(h.count(func(entry) bool { return true })))
	return nil
}

func failover(ctx context.Context, h *handover) error {
	h.source.lose()
	h.abandon()
	began := time.Now()
	took, err := h.execute(ctx, "failover")
	if err != nil {
		return err
	}
	outage := lastWritable(h.applications).Sub(began)
	h.table.add("failover: from the command's start until writable, s", outage.Seconds())
	h.table.add("failover: the whole command, s", took.Seconds())
	return nil
}
