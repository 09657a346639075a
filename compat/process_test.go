package compat_test

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// launch starts a program, which is killed when the test ends.
func launch(t *testing.T, name string, args ...string) *process.Process {
	t.Helper()
	return testbed.Start(t, exec.Command(name, args...))
}

// output runs a program to completion and returns its stdout.
func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := try(name, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// longest is the timeout for programs that are expected to exit.
const longest = 20 * time.Minute

// fetch runs a program that downloads something, with retries, because networks and registries
// sometimes fail or hang. The program keeps its downloads between attempts.
func fetch(name string, args ...string) (err error) {
	for range 4 {
		if _, err = tryFor(5*time.Minute, name, args...); err == nil {
			return nil
		}
	}
	return err
}

// try is like output, for programs that may fail. The error includes the end of stderr.
func try(name string, args ...string) (string, error) { return tryFor(longest, name, args...) }

func tryFor(limit time.Duration, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = 5 * time.Second // child processes may keep the output pipes open
	process.DieWithParent(cmd)
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		said := strings.TrimSpace(stderr.String() + stdout.String())
		return stdout.String(), fmt.Errorf("%s %s: %w\n%s", filepath.Base(name), strings.Join(args, " "), err,
			said[max(0, len(said)-4000):])
	}
	return stdout.String(), nil
}
