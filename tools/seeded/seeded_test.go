package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeToolchain returns an installation whose files have just the text that the edits look for.
func fakeToolchain(t *testing.T) toolchain {
	t.Helper()
	dir := t.TempDir()
	fake := toolchain{Root: filepath.Join(dir, "go"), ModuleCache: filepath.Join(dir, "mod"), Version: goRelease + ".1"}
	files := map[string]string{}
	for _, e := range edits() {
		files[e.file] += strings.Repeat(e.old+"\n", e.count)
	}
	for name, text := range files {
		writeSource(t, fake, name, text)
	}
	return fake
}

func writeSource(t *testing.T, in toolchain, name, text string) {
	t.Helper()
	path := filepath.Join(in.Root, "src", name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestAToolchainThatDoesNotFitIsRejected(t *testing.T) {
	if _, err := fakeToolchain(t).derive(); err != nil {
		t.Fatalf("a toolchain that fits: %v", err)
	}
	for want, spoil := range map[string]func(*toolchain){
		"but this is go1.99.0": func(fake *toolchain) { fake.Version = "go1.99.0" },
		"downloaded toolchain": func(fake *toolchain) { fake.ModuleCache = filepath.Dir(fake.Root) },
		"0 times, want 1":      func(fake *toolchain) { writeSource(t, *fake, "runtime/select.go", "") },
		"2 times, want 1": func(fake *toolchain) {
			writeSource(t, *fake, "runtime/select.go", "j := cheaprandn(1); j := cheaprandn(2)")
		},
	} {
		fake := fakeToolchain(t)
		spoil(&fake)
		if _, err := fake.derive(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestEditsKeepLineNumbers(t *testing.T) {
	for _, e := range edits() {
		if strings.Count(e.old, "\n") != strings.Count(e.new, "\n") {
			t.Errorf("%s: replacing %q changes the number of lines", e.file, e.old)
		}
	}
}
