package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
)

// restTime is longer than a query takes to start resting.
const restTime = 10 * time.Second

func (r *run) measureViews(ctx context.Context) error {
	steps := []func(context.Context) error{r.createViews, r.measureBusy}
	if r.idle > 0 {
		steps = append(steps, r.measureIdle)
	}
	if r.idle > 0 && r.outage > 0 {
		steps = append(steps, r.measureFirstRecords, r.measureOutage, r.verify)
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func view(i int) string { return fmt.Sprint("view", i) }

// sql runs one statement for each view.
func (r *run) sql(ctx context.Context, statement func(i int) string) (string, error) {
	var all []string
	for i := range r.views {
		all = append(all, statement(i))
	}
	cmd := exec.CommandContext(ctx, r.program, "sql", "-b", r.broker.Addr, "-o", "json", strings.Join(all, ";"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("ottla sql: %w\n%s", err, out)
	}
	return string(out), nil
}

func (r *run) createViews(ctx context.Context) (err error) {
	r.service, err = r.Serve(ctx, r.dir, "env", "GODEBUG=gctrace=1",
		r.program, "sql", "serve", "-b", r.broker.Addr, "--state-dir", filepath.Join(r.dir, "state"), "--metrics")
	if err != nil {
		return err
	}
	r.report("runner without views: %d MiB resident", r.service.Resident()>>20)
	_, err = r.sql(ctx, func(i int) string {
		return fmt.Sprintf("CREATE MATERIALIZED VIEW %s AS %s", view(i), fmt.Sprintf(r.query, input(i)))
	})
	if err != nil {
		return err
	}
	return r.await(ctx, "/metrics", func(page string) bool {
		running := queryMetric(page, "running")
		return len(running) == r.views && slices.Min(running) == 1
	})
}

// numbers returns the first group of each match.
func numbers(text, pattern string) (all []float64) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		if n, err := strconv.ParseFloat(match[1], 64); err == nil {
			all = append(all, n)
		}
	}
	return all
}

// queryMetric returns a value for each view, in the order of their names.
func queryMetric(page, name string) []float64 {
	return numbers(page, `ottla_sql_query_`+name+`\{.*\} (\S+)`)
}

// produce writes n orders of about 100 bytes to a topic.
func (r *run) produce(ctx context.Context, topic string, n int) error {
	const order = `{"id":%d,"customer":"customer-%d","total":%d,"note":"leave the parcel at the front desk"}`
	first := kgo.AbortingFirstErrPromise(r.client)
	for i := range n {
		r.client.Produce(ctx, &kgo.Record{
			Topic: topic,
			Key:   []byte(strconv.Itoa(i)),
			Value: fmt.Appendf(nil, order, i, i%r.keys, i%100),
		}, first.Promise())
	}
	return errors.Join(r.client.Flush(ctx), first.Err())
}

// process writes n records to each input, and waits until every view has committed them and has no lag.
func (r *run) process(ctx context.Context, n int) error {
	var before []float64
	err := r.await(ctx, "/metrics", func(page string) bool {
		before = queryMetric(page, "records_total")
		return true
	})
	for i := 0; i < inputs && err == nil; i++ {
		err = r.produce(ctx, input(i), n)
	}
	if err != nil {
		return err
	}
	r.sent += n
	return r.await(ctx, "/metrics", func(page string) bool {
		committed := func(now, before float64) bool { return now >= before+float64(n) }
		return slices.EqualFunc(queryMetric(page, "records_total"), before, committed) &&
			slices.Max(queryMetric(page, "lag")) == 0
	})
}

func (r *run) measureBusy(ctx context.Context) error {
	start := time.Now()
	before := r.service.CPU()
	brokerBefore := r.broker.CPU()
	if err := r.process(ctx, r.records); err != nil {
		return err
	}
	r.report("busy: %.1f s; CPU time: runner %.1f s, broker %.1f s; runner's descriptors: %d",
		time.Since(start).Seconds(), (r.service.CPU() - before).Seconds(), (r.broker.CPU() - brokerBefore).Seconds(),
		r.service.Files())

	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.service.PID()))
	if err != nil {
		return err
	}
	trace, err := os.ReadFile(filepath.Join(r.dir, "output"))
	if err != nil {
		return err
	}
	residentKiB := numbers(string(status), `VmHWM:\s+(\d+)`)
	liveMiB := numbers(string(trace), `->(\d+) MB`) // what each garbage collection has marked
	r.report("busy memory: peak live heap %.0f MiB, peak resident %.0f MiB", slices.Max(liveMiB), residentKiB[0]/1024)
	return nil
}

// measureFirstRecords wakes the views of one input after another, and reads one view of each.
func (r *run) measureFirstRecords(ctx context.Context) error {
	var all []time.Duration
	for i := range min(inputs, r.views) {
		latency, err := r.firstRecord(ctx, i)
		if err != nil {
			return err
		}
		all = append(all, latency.Round(time.Millisecond))
	}
	r.sent++
	slices.Sort(all)
	r.report("first record after idle time: median %v, maximum %v", all[len(all)/2], slices.Max(all))
	return nil
}

func (r *run) firstRecord(ctx context.Context, i int) (time.Duration, error) {
	consumer, err := kgo.NewClient(
		kgo.SeedBrokers(r.broker.Addr),
		kgo.ConsumeTopics(view(i)),
		kgo.ConsumeResetOffset(kgo.NewOffset().AfterMilli(time.Now().UnixMilli())),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		return 0, err
	}
	defer consumer.Close()
	if err := retry.Sleep(ctx, time.Second); err != nil { // the consumer connects meanwhile
		return 0, err
	}
	start := time.Now()
	if err := r.produce(ctx, input(i), 1); err != nil {
		return 0, err
	}
	err = consumer.PollFetches(ctx).Err()
	return time.Since(start), err
}

// measureOutage kills the broker while the views rest.
func (r *run) measureOutage(ctx context.Context) error {
	if err := errors.Join(retry.Sleep(ctx, restTime), r.broker.Stop(true)); err != nil {
		return err
	}
	before := r.service.CPU()
	if err := retry.Sleep(ctx, r.outage); err != nil {
		return err
	}
	load := 100 * float64(r.service.CPU()-before) / float64(r.outage)
	if err := r.broker.Start(ctx); err != nil {
		return err
	}
	if err := r.broker.Poll(ctx, func() error { return r.client.Ping(ctx) }); err != nil {
		return err
	}
	back := time.Now()
	if err := r.process(ctx, 1); err != nil {
		return err
	}
	r.report("outage: runner %.0f %% of a core; all views have a new record %.1f s after the broker responds",
		load, time.Since(back).Seconds())
	return retry.Sleep(ctx, time.Second) // for the last commit after a repartition topic
}

// verify checks that every view has counted each record once.
func (r *run) verify(ctx context.Context) error {
	out, err := r.sql(ctx, func(i int) string { return "SELECT sum(n) AS n FROM " + view(i) })
	if err != nil {
		return err
	}
	if right := strings.Count(out, fmt.Sprintf(`{"n":%d}`, r.sent)); right != r.views {
		return fmt.Errorf("only %d views have counted %d records:\n%s", right, r.sent, out)
	}
	r.report("all views have counted %d records", r.sent)
	return nil
}
