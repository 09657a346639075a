package main

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// This file runs kafka-producer-perf-test. All runs share one JVM: a new one spends more CPU time on
// JIT compilation than a run lasts, so --warmup-records alone would have to be most of every run.

//go:embed Repeat.java
var launcherSource []byte

const (
	launcherFile = "Repeat.java"
	endOfRun     = "end of run"
	// payloadFile holds the value of every record. With --record-size, the tool would draw a random
	// number for each byte, on the cores that it shares with the broker.
	payloadFile = "payload.txt"
	recordBytes = 1024
	unthrottled = -1
)

// perfRun specifies one run of the tool.
type perfRun struct {
	properties string // producer properties, separated by spaces
	throttle   int    // records per second, or unthrottled
	warmup     int    // records that are sent first and left out of the latency
	measured   int
}

// arguments returns the tool's command line arguments.
func (r perfRun) arguments(addr string) string {
	return fmt.Sprintf("--bootstrap-server %s --topic %s --payload-file %s "+
		"--num-records %d --warmup-records %d --throughput %d --command-property %s",
		addr, topic, payloadFile, r.warmup+r.measured, r.warmup, r.throttle, r.properties)
}

// perfResult is the tool's summary of a run.
type perfResult struct {
	// rate is the number of records per second in the whole run. The steady state's rate is too low:
	// its time includes sending the warm-up records in the producer's buffer, and its count does not.
	rate float64
	// p50 and p99 are the latency after the warm-up, in whole milliseconds.
	p50, p99 float64
}

// perfSummary matches the last two lines of a run.
var perfSummary = regexp.MustCompile(
	`(\d+) records sent, ([\d.]+) records/sec.*\n\d+ steady state .* (\d+) ms 50th.* (\d+) ms 99th`,
)

// parse extracts the result from the tool's output.
func (r perfRun) parse(output string) (result perfResult, err error) {
	match := perfSummary.FindStringSubmatch(output)
	if match == nil {
		return result, errors.New("no steady state results found")
	}
	var acknowledged int
	_, err = fmt.Sscan(strings.Join(match[1:], " "), &acknowledged, &result.rate, &result.p50, &result.p99)
	if err != nil {
		return result, err
	}
	// The tool leaves failed records out of its figures, and still ends normally.
	if sent := r.warmup + r.measured; acknowledged != sent {
		return result, fmt.Errorf("only %d of %d records were acknowledged", acknowledged, sent)
	}
	return result, nil
}

// perfTest is the JVM that runs the tool.
type perfTest struct {
	cmd    *exec.Cmd
	input  io.Writer
	output *bufio.Scanner
}

// startPerfTest starts the JVM, with its files in dir.
func startPerfTest(ctx context.Context, classPath, dir string) (*perfTest, error) {
	classPath, err := filepath.Abs(classPath)
	if err != nil {
		return nil, err
	}
	err = errors.Join(
		os.WriteFile(filepath.Join(dir, launcherFile), launcherSource, 0o644),
		os.WriteFile(filepath.Join(dir, payloadFile), []byte(strings.Repeat("0", recordBytes)), 0o644),
	)
	if err != nil {
		return nil, err
	}
	// The language determines the decimal separator in the tool's output.
	cmd := exec.CommandContext(ctx, "java", "-Xmx512m", "-Duser.language=en", "-cp", classPath, launcherFile, endOfRun)
	cmd.Dir = dir
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	return &perfTest{cmd: cmd, input: input, output: bufio.NewScanner(output)}, cmd.Start()
}

// run runs the tool once against the broker at addr.
func (p *perfTest) run(r perfRun, addr string) (perfResult, error) {
	const keptBytes = 4 << 10                // the tool prints a stack trace for every failed record
	fmt.Fprintln(p.input, r.arguments(addr)) // if the JVM has exited, its output has the reason
	var output string
	for p.output.Scan() && p.output.Text() != endOfRun {
		output = output[max(0, len(output)-keptBytes):] + p.output.Text() + "\n"
	}
	result, err := r.parse(output)
	if err != nil {
		return result, fmt.Errorf("kafka-producer-perf-test: %w\n%s", errors.Join(err, p.output.Err()), output)
	}
	return result, nil
}

func (p *perfTest) stop() {
	_ = p.cmd.Process.Kill() // fails only if the JVM has exited
	_ = p.cmd.Wait()         // reports the kill
}
