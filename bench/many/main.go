// Command many measures what many materialized views and many connectors cost: the CPU time and descriptors while
// they are idle, and the memory of busy views. The broker and the service are separate processes. It needs Linux.
//
//	go run ./bench/many -what views -before ./ottla-earlier
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	inputs       = 10 // topics, among which the views and connectors are divided
	partitions   = 3  // of each
	pollInterval = 500 * time.Millisecond
	runTimeout   = 15 * time.Minute
)

// bench has the flags.
type bench struct {
	*rig.Rig
	views, connectors, records, keys int
	query, sink                      string
	settle, idle, outage             time.Duration
}

func main() {
	b := &bench{Rig: rig.New("many")}
	flag.StringVar(&b.Before, "before", "", "path of an earlier Ottla binary, which is measured first")
	flag.IntVar(&b.views, "views", 100, "number of materialized views")
	flag.IntVar(&b.connectors, "connectors", 200, "number of connectors")
	flag.IntVar(&b.records, "records", 30_000, "records in each input topic")
	flag.IntVar(&b.keys, "keys", 2000, "distinct customers in each input topic")
	flag.StringVar(&b.query, "query", "SELECT customer, count(*) AS n, sum(total) AS total FROM %s GROUP BY customer",
		"the query of each view; its column n must add up to the number of records")
	flag.StringVar(&b.sink, "sink", `{"connector.class": "FileStreamSink", "file": %q, "topics": %q}`,
		"the config of each sink, with placeholders for the path of a file and for a topic")
	flag.DurationVar(&b.settle, "settle", 150*time.Second,
		"idle time before the measurement, in which idle files and connections close")
	flag.DurationVar(&b.idle, "idle", 30*time.Second, "length of the idle measurement; 0 ends the run before it")
	flag.DurationVar(&b.outage, "outage", 15*time.Second, "how long the broker is down; 0 ends the run before that")
	b.Main(
		b.measurement("views", (*run).measureViews),
		b.measurement("sinks", (*run).measureSinks),
		b.measurement("sources", (*run).measureSources),
	)
}

// A run is one measurement of one binary.
type run struct {
	*bench
	name    string
	program string
	dir     string
	broker  *rig.Broker
	service *rig.Broker // the runner or the Connect worker
	client  *kgo.Client
	sent    int // records to each input
}

func (b *bench) measurement(name string, measure func(*run, context.Context) error) rig.Measurement {
	return rig.Measurement{Name: name, Run: func(ctx context.Context) error {
		for _, side := range []struct{ kind, program string }{{rig.Before, b.Before}, {rig.Ottla, b.Ottla}} {
			if side.program == "" {
				continue
			}
			r := &run{bench: b, name: name + "-" + side.kind, program: side.program}
			limited, cancel := context.WithTimeout(ctx, runTimeout)
			err := r.start(limited, side.kind)
			if err == nil {
				err = measure(r, limited)
			}
			err = errors.Join(err, r.stop())
			cancel()
			if err != nil {
				return err
			}
		}
		return nil
	}}
}

// start starts the broker, and creates the inputs.
func (r *run) start(ctx context.Context, kind string) (err error) {
	r.dir = filepath.Join(r.Dir, r.name)
	if r.broker, err = r.Start(ctx, kind, filepath.Join(r.dir, "broker")); err != nil {
		return err
	}
	r.client, err = kgo.NewClient(
		kgo.SeedBrokers(r.broker.Addr),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ManualFlushing(), // fills the batches up to their limit of 1 MB
		kgo.MaxBufferedRecords(r.records),
		kgo.MetadataMinAge(pollInterval),
	)
	if err != nil {
		return err
	}
	for i := range inputs {
		if _, err := kadm.NewClient(r.client).CreateTopic(ctx, partitions, 1, nil, input(i)); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) stop() (err error) {
	if r.client != nil {
		r.client.Close()
	}
	for _, process := range []*rig.Broker{r.service, r.broker} {
		if process != nil {
			err = errors.Join(err, process.Stop(true))
		}
	}
	return errors.Join(err, os.RemoveAll(r.dir))
}

// input returns the topic of the view or connector with a number.
func input(i int) string { return fmt.Sprint("orders", i%inputs) }

func (r *run) report(format string, args ...any) {
	fmt.Printf("%s: %s\n", r.name, fmt.Sprintf(format, args...))
}

// measureIdle sends no requests to either process.
func (r *run) measureIdle(ctx context.Context) error {
	r.report("settling (broker PID %d, service PID %d)", r.broker.PID(), r.service.PID())
	if err := retry.Sleep(ctx, r.settle); err != nil {
		return err
	}
	brokerBefore := r.broker.CPU()
	serviceBefore := r.service.CPU()
	if err := retry.Sleep(ctx, r.idle); err != nil {
		return err
	}
	broker := 100 * float64(r.broker.CPU()-brokerBefore) / float64(r.idle)
	service := 100 * float64(r.service.CPU()-serviceBefore) / float64(r.idle)
	r.report("idle CPU: %.2f %% of a core (service %.2f, broker %.2f)", broker+service, service, broker)
	r.report("idle descriptors: service %d, broker %d", r.service.Files(), r.broker.Files())
	return nil
}

// call sends an HTTP request to the service, and returns the body of the response.
func (r *run) call(ctx context.Context, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+r.service.Addr+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusBadRequest {
		return "", fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return string(text), err
}

// await polls a page of the service until ok holds.
func (r *run) await(ctx context.Context, path string, ok func(page string) bool) error {
	for {
		page, err := r.call(ctx, http.MethodGet, path, "")
		if err == nil && ok(page) {
			return nil
		}
		if stopped := retry.Sleep(ctx, pollInterval); stopped != nil {
			return errors.Join(err, stopped)
		}
	}
}
