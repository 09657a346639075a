// Command density reports Go code that packs too much into one line. It checks every hand-written
// Go file below the given paths, whatever its module or build tags.
//
//	density [-fix | -refill] PATH...
//
// The rules are:
//
//   - The first clause of an if or switch statement computes what the statement tests, and nothing else.
//   - A statement assigns one value or the results of one call, unless the values depend on each other, as in a swap.
//   - A function has at most 50 statements. A test may be a longer scenario.
//   - A line has at most one statement of a block.
//   - A line of code has at most 120 columns. Comments and alignment do not count, and a line that is
//     little more than one string literal may be longer, so that a search finds the whole message.
//
// There is no way to exempt a line or a file. With -fix, density first wraps long lines. It does not
// split statements, because that can change the order of evaluation.
//
// Wrapping fills the lines of a call: the arguments start on its first line, and the closing parenthesis follows the
// last argument. Calls that are spread over more lines are refilled too, unless they contain a comment or list items of
// one kind, such as options. With -refill, density does only that, which changes no token but trailing commas.
package main

import (
	"bytes"
	"flag"
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// A fixer returns a file with other line breaks. A nil fixer leaves files as they are.
type fixer func(*source) (*source, error)

func main() {
	wraps := flag.Bool("fix", false, "wrap long lines and refill calls before checking")
	refills := flag.Bool("refill", false, "only refill calls before checking")
	flag.Parse()
	var fix fixer
	switch {
	case *wraps:
		fix = wrap
	case *refills:
		fix = refill
	}
	findings, err := run(flag.Args(), fix)
	for _, f := range findings {
		fmt.Fprintln(os.Stdout, f)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "density:", err)
		os.Exit(2)
	}
	if len(findings) > 0 {
		os.Exit(1)
	}
}

func run(roots []string, fix fixer) ([]finding, error) {
	paths, err := goFiles(roots)
	if err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("no Go files in %q", roots)
	}
	var findings []finding
	for _, path := range paths {
		found, err := checkFile(path, fix)
		if err != nil {
			return findings, err
		}
		findings = append(findings, found...)
	}
	return findings, nil
}

func goFiles(roots []string) ([]string, error) {
	var paths []string
	for _, root := range roots {
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.IsDir() && path != root && strings.HasPrefix(entry.Name(), "."):
				return filepath.SkipDir
			case !entry.IsDir() && strings.HasSuffix(path, ".go"):
				paths = append(paths, path)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return paths, nil
}

func checkFile(path string, fix fixer) ([]finding, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	src, err := parse(path, text)
	if err != nil {
		return nil, err
	}
	if ast.IsGenerated(src.file) {
		return nil, nil
	}
	if fix != nil {
		if src, err = fix(src); err != nil {
			return nil, err
		}
	}
	if !bytes.Equal(src.text, text) {
		if err := os.WriteFile(path, src.text, 0o644); err != nil {
			return nil, err
		}
	}
	return check(src), nil
}
