package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const noticesFile = "THIRD-PARTY-NOTICES.txt"

const noticesHeader = `The ottla binary for %s contains the Go standard library and runtime, and the Go modules
below. Their licence and notice files follow. Ottla's own licence is in the file LICENSE.
`

// A component is a Go module, or the standard library, that has packages linked into the Ottla
// binary.
type component struct {
	root     string   // root directory of the component's source
	packages []string // directories of the linked packages
}

// notices returns the licence texts of everything that is linked into the binary for p.
func (b *builder) notices(p platform) ([]byte, error) {
	linked, err := b.components(p)
	if err != nil {
		return nil, err
	}
	out := fmt.Appendf(nil, noticesHeader, p)
	for _, name := range slices.Sorted(maps.Keys(linked)) {
		texts, err := linked[name].licences()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		rule := strings.Repeat("=", 100)
		out = fmt.Appendf(out, "\n%s\n%s\n%[1]s\n", rule, name)
		for _, file := range texts.names() {
			out = fmt.Appendf(out, "\n--- %s ---\n\n%s\n", file, bytes.TrimRight(texts[file], "\r\n"))
		}
	}
	return out, nil
}

// components returns the third-party code in the binary for p, by name and version.
func (b *builder) components(p platform) (map[string]component, error) {
	goVersion, err := run(b.root, p.env(), "go", "env", "GOVERSION")
	if err != nil {
		return nil, err
	}
	list, err := run(b.root, p.env(), "go", "list", "-deps", "-json=Dir,Root,Module", "./cmd/ottla")
	if err != nil {
		return nil, err
	}
	linked := map[string]component{}
	for dec := json.NewDecoder(strings.NewReader(list)); dec.More(); {
		var pkg struct {
			Dir, Root string
			Module    *struct {
				Path, Version, Dir string
				Main               bool
			}
		}
		if err := dec.Decode(&pkg); err != nil {
			return nil, fmt.Errorf("output of go list: %w", err)
		}
		name := "Go " + goVersion
		root := pkg.Root
		if m := pkg.Module; m != nil && m.Main {
			continue
		} else if m != nil {
			name = m.Path + " " + m.Version
			root = m.Dir
		}
		linked[name] = component{root, append(linked[name].packages, pkg.Dir)}
	}
	return linked, nil
}

// licences returns the licence and notice files in the directories of the linked packages and in
// their parent directories up to the module root. Subdirectories matter because modules keep the
// licence of copied code next to that code.
func (c component) licences() (files, error) {
	legal := regexp.MustCompile(
		`(?i)^(licen[cs]e|copying|copyright|notice|patents|unlicense)([-_][a-z0-9.-]+|\.(txt|md|rst|mit|bsd|apache))?$`)
	dirs := map[string]bool{".": true}
	for _, pkg := range c.packages {
		dir, err := filepath.Rel(c.root, pkg)
		if err != nil {
			return nil, err
		}
		for ; dir != "."; dir = filepath.Dir(dir) {
			dirs[dir] = true
		}
	}
	texts := files{}
	for dir := range dirs {
		entries, err := os.ReadDir(filepath.Join(c.root, dir))
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.IsDir() || filepath.Ext(e.Name()) == ".go" || !legal.MatchString(e.Name()) {
				continue
			}
			if err := texts.read(c.root, filepath.ToSlash(filepath.Join(dir, e.Name()))); err != nil {
				return nil, err
			}
		}
	}
	if len(texts) == 0 {
		return nil, fmt.Errorf("no licence file in %s: code without a licence cannot be distributed", c.root)
	}
	return texts, nil
}
