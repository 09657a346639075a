package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/process"
)

// This file controls the Java clients of the sustained benchmark. Apache Kafka's tools cannot do their
// job: none measures end-to-end latency under load, and the producer's knows nothing of a consumer's lag.

//go:embed Sustained.java
var clientSource []byte

const (
	recordBytes = 1024
	// unlimited is the rate at which the producer sends as fast as it can.
	unlimited = -1
	// lagLimit is the number of acknowledged, unconsumed records at which an unlimited producer waits.
	lagLimit = 100_000
	// noFile stands for the clients' properties file if the cluster needs no login.
	noFile = "-"
)

// histogram counts records by their latency in microseconds.
type histogram map[int64]int64

func (h histogram) add(other histogram) {
	for micros, count := range other {
		h[micros] += count
	}
}

// percentile returns the latency in milliseconds that the given percentage of the records do not exceed,
// or 0 if there are none.
func (h histogram) percentile(percent float64) float64 {
	var total int64
	for _, count := range h {
		total += count
	}
	const roundingError = 1e-6 // 99.9 % of 1,000 must be 999
	rank := int64(math.Ceil(float64(total)*percent/100 - roundingError))
	for _, micros := range slices.Sorted(maps.Keys(h)) {
		rank -= h[micros]
		if rank <= 0 {
			return float64(micros) / 1000
		}
	}
	return 0
}

// percentiles summarizes a histogram, in milliseconds.
type percentiles struct{ P50, P99, P999, Max float64 }

func (h histogram) percentiles() percentiles {
	return percentiles{P50: h.percentile(50), P99: h.percentile(99), P999: h.percentile(99.9), Max: h.percentile(100)}
}

// clientSample is the clients' response to every command.
type clientSample struct {
	Sent, Acknowledged, Consumed int64 // records since the topic was opened

	Held time.Duration // for which the producer has waited at lagLimit

	Produce, EndToEnd histogram // since the previous response

	// Only the JVM of the backlog reports these.
	BacklogRead int64 // records
	CaughtUp    bool
}

// javaClients is a JVM that runs Sustained.java. All runs share it, so that it compiles once.
type javaClients struct {
	cmd    *exec.Cmd
	input  io.Writer
	output *json.Decoder
}

// startJavaClients starts a JVM, with its source file in dir. A launcher is a command that runs it.
func startJavaClients(ctx context.Context, classPath, dir string, launcher ...string) (*javaClients, error) {
	dir, err := os.MkdirTemp(dir, "java")
	if err != nil {
		return nil, err
	}
	source := filepath.Join(dir, "Sustained.java")
	if err := os.WriteFile(source, clientSource, 0o644); err != nil {
		return nil, err
	}
	// A consumer holds fetch responses of up to 50 MB. The young generation has room for several, and
	// a fixed heap is faulted in only once.
	argv := append(launcher, "java", "-Xms1500m", "-Xmx1500m", "-Xmn600m", "-XX:+UseParallelGC",
		"-XX:+AlwaysPreTouch", "-Dlog4j2.level=OFF", "-cp", classPath, source)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	process.DieWithParent(cmd)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &javaClients{cmd: cmd, input: input, output: json.NewDecoder(output)}, cmd.Start()
}

// do sends a command of Sustained.java with its arguments.
func (c *javaClients) do(command ...any) (sample clientSample, err error) {
	fmt.Fprintln(c.input, command...) // if the JVM has exited, the read fails too
	if err := c.output.Decode(&sample); err != nil {
		return sample, fmt.Errorf("the Java clients did not respond to %q: %w", command[0], err)
	}
	return sample, nil
}

// cpu returns the JVM's CPU time, or 0 if the platform does not report it.
func (c *javaClients) cpu() time.Duration {
	usage, _ := load.Processes(c.cmd.Process.Pid)
	return usage.CPU
}

func (c *javaClients) stop() {
	_ = c.cmd.Process.Kill() // fails only if the JVM has exited
	_ = c.cmd.Wait()         // reports the kill
}
