package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connectmain"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

// This file checks the guide. A copy of the example does not need it.

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// guideBlocks returns the guide's code blocks in one language.
func guideBlocks(t *testing.T, language string) (blocks []string) {
	t.Helper()
	guide := read(t, "../../docs/users/writing-connectors.md")
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(guide, -1) {
		blocks = append(blocks, m[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("the guide has no %s block", language)
	}
	return blocks
}

func TestTheCodeOfTheGuideIsThatOfTheExample(t *testing.T) {
	squeeze := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	for _, language := range []string{"go", "json"} {
		names, _ := filepath.Glob("*." + language)
		var code string
		for _, name := range names {
			code += read(t, name)
		}
		for _, block := range guideBlocks(t, language) {
			if !strings.Contains(squeeze(code), squeeze(block)) {
				t.Errorf("not in the example:\n%s", block)
			}
		}
	}
}

func TestTheCommandsOfTheGuideCopyEachOrderOnce(t *testing.T) {
	commands := guideBlocks(t, "sh")
	outputs := guideBlocks(t, "text")
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	_ = os.Remove("orders.jsonl") // of a run by hand
	broker := ottlatest.NewCluster(t).Bootstrap()[0]
	run := func(ctx context.Context, command, want string) {
		args := strings.Fields(strings.Replace(command, "go run .", "connector", 1) + " -b " + broker)
		var stdout, stderr strings.Builder
		code := connectmain.Run(ctx, plugins(), args, nil, &stdout, &stderr)
		if out := stdout.String() + stderr.String(); code != 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d, and no %q in\n%s", command, code, want, out)
		}
	}

	run(t.Context(), commands[0], "orders finished: 2 records")
	longer := strings.Replace(read(t, "source.json"), `"last.id": 2`, `"last.id": 3`, 1)
	if err := os.WriteFile("source.json", []byte(longer), 0o644); err != nil {
		t.Fatal(err)
	}
	run(t.Context(), commands[0], "orders finished: 1 record")

	ctx, interrupt := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		run(ctx, commands[1], "lines stopped: 3 records")
	}()
	defer func() {
		interrupt()
		<-stopped
	}()
	wait.For(t, "the sink's file", func() error {
		if text, _ := os.ReadFile("orders.jsonl"); string(text) != outputs[0] {
			return fmt.Errorf("the file has\n%s\nbut the guide shows\n%s", text, outputs[0])
		}
		return nil
	})
}
