// Command seeded derives a seeded Go runtime from the installed one, for tests only. It writes a build
// overlay to the user's cache directory and prints its path:
//
//	OTTLA_SEED=7 go test -overlay "$(go -C tools run ./seeded)" -run '^TestClusters$' ./internal/test/sim
//
// On this runtime, *testing.T has the method SeedNextBubble(seed uint64). In the next bubble of
// testing/synctest, the seed then determines
//
//   - the order of goroutines, of the cases of a select, and of timers that expire at the same instant,
//   - the order of iteration over maps, including those with pointer keys,
//   - the top-level functions of math/rand and math/rand/v2, and the seeds of hash/maphash.
//
// Preemption, system calls and the garbage collector still happen, but do not change that order.
//
// The test must set GOMAXPROCS to 1, and seed crypto/rand with testing/cryptotest. A goroutine of
// the bubble runs until it blocks, so it must not spin, or wait for another one through a real socket.
// The order of sync.Map.Range, the values of addresses and the life of weak pointers are not seeded.
// Hash functions differ between processor architectures, and so do the runs of a seed.
//
// The directory added has the new code, and edits.go the changes that make Go's files call it. The
// command fails if one of them does not fit exactly. The Go installation is never modified.
package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	overlay, err := run()
	if err != nil {
		fmt.Fprintln(os.Stderr, "seeded:", err)
		// With an empty -overlay, go test would go on with the normal runtime.
		fmt.Fprintln(os.Stdout, "no-seeded-runtime")
		os.Exit(1)
	}
	fmt.Fprintln(os.Stdout, overlay)
}

func run() (overlay string, err error) {
	out, err := exec.Command("go", "env", "-json", "GOROOT", "GOMODCACHE", "GOVERSION").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	var installed toolchain
	if err := json.Unmarshal(out, &installed); err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	files, err := installed.derive()
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return writeOverlay(filepath.Join(cache, "ottla", "seeded"), files)
}

// A toolchain is a Go installation, as go env describes it.
type toolchain struct {
	Root        string `json:"GOROOT"`
	ModuleCache string `json:"GOMODCACHE"`
	Version     string `json:"GOVERSION"`
}

// derive returns the contents of the overlay's files, by the path at which the go command sees them.
func (t toolchain) derive() (map[string]string, error) {
	if version.Lang(t.Version) != goRelease {
		return nil, fmt.Errorf("the seeded runtime needs %s, but this is %s; use that release, or port tools/seeded",
			goRelease, t.Version)
	}
	if strings.HasPrefix(t.Root, t.ModuleCache+string(filepath.Separator)) {
		return nil, fmt.Errorf("%s is a downloaded toolchain, and -overlay cannot replace files in the module cache; "+
			"install %s, or copy that directory elsewhere and put its bin directory first in PATH", t.Root, goRelease)
	}
	files := map[string]string{}
	for name, text := range addedFiles() {
		files[filepath.Join(t.Root, "src", name)] = text
	}
	for _, e := range edits() {
		path := filepath.Join(t.Root, "src", e.file)
		if _, loaded := files[path]; !loaded {
			original, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("the seeded runtime does not fit %s: %w", t.Version, err)
			}
			files[path] = string(original)
		}
		if n := strings.Count(files[path], e.old); n != e.count {
			return nil, fmt.Errorf("the seeded runtime does not fit %s: %s has %q %d times, want %d; "+
				"update tools/seeded/edits.go", t.Version, path, e.old, n, e.count)
		}
		files[path] = strings.ReplaceAll(files[path], e.old, e.new)
	}
	return files, nil
}

// writeOverlay stores the files in dir, and returns the path of the file that -overlay takes.
func writeOverlay(dir string, files map[string]string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	replacements := map[string]string{}
	for path, text := range files {
		stored, err := store(dir, filepath.Base(path), []byte(text))
		if err != nil {
			return "", err
		}
		replacements[path] = stored
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		return "", err
	}
	return store(dir, "overlay.json", overlay)
}

// store writes a file atomically, with the hash of its content in its name, so that concurrent runs
// and other checkouts never change a file that a build is reading.
func store(dir, name string, content []byte) (path string, err error) {
	sum := sha256.Sum256(content)
	path = filepath.Join(dir, fmt.Sprintf("%x-%s", sum[:8], name))
	temporary := fmt.Sprintf("%s.%d", path, os.Getpid())
	if err := os.WriteFile(temporary, content, 0o644); err != nil {
		return "", err
	}
	return path, os.Rename(temporary, path)
}
