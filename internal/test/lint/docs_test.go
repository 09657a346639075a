package lint_test

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const architecture = "ARCHITECTURE.md"

// directoryRow matches a row of the directory table in ARCHITECTURE.md, which starts with the
// directory in backquotes.
var directoryRow = regexp.MustCompile("(?m)^\\| `([^`]+)` \\|")

// quotedFile matches a source file name in backquotes.
var quotedFile = regexp.MustCompile("`([a-z0-9_./-]+\\.(?:go|md|java|py|yml|xml))(?:#[^`]*)?`")

func TestArchitectureListsEveryDirectory(t *testing.T) {
	t.Chdir(root)
	page := read(t, architecture)
	rows := map[string]bool{}
	for _, m := range directoryRow.FindAllStringSubmatch(page, -1) {
		name := strings.TrimSuffix(m[1], "/")
		if rows[name] {
			t.Errorf("%s: two rows for %s", architecture, name)
		}
		rows[name] = true
		if info, err := os.Stat(filepath.FromSlash(name)); err != nil || !info.IsDir() {
			t.Errorf("%s has a row for %s, which is not a directory", architecture, name)
		}
	}
	for _, dir := range directories(t) {
		if !rows[dir] {
			t.Errorf("%s has no row for %s", architecture, dir)
		}
	}
}

// directories returns the directories that need a row in ARCHITECTURE.md: those at the top level,
// except the ones in .gitignore, and those directly in internal.
func directories(t *testing.T) []string {
	t.Helper()
	top, _ := filepath.Glob("*")
	inner, _ := filepath.Glob("internal/*")
	skip := append(ignored(read(t, ".gitignore")), "internal")
	return slices.DeleteFunc(append(top, inner...), func(name string) bool {
		info, err := os.Stat(name)
		return err != nil || !info.IsDir() || skipDir(name) || slices.Contains(skip, name) || !hasFiles(t, name)
	})
}

// hasFiles reports whether there is a file anywhere below dir. Git does not track empty
// directories, so they need no row.
func hasFiles(t *testing.T, dir string) bool {
	t.Helper()
	found := false
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			found = true
			return filepath.SkipAll
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// ignored returns the top-level directories and files listed in rules, the contents of .gitignore.
func ignored(rules string) []string {
	var names []string
	for line := range strings.Lines(rules) {
		names = append(names, strings.Trim(strings.TrimSpace(line), "/"))
	}
	return names
}

func TestPagesNameFilesThatExist(t *testing.T) {
	t.Chdir(root)
	for page, text := range textFiles(t) {
		if filepath.Ext(page) != ".md" {
			continue
		}
		for _, m := range quotedFile.FindAllStringSubmatch(text, -1) {
			relative := filepath.Join(filepath.Dir(page), filepath.FromSlash(m[1]))
			if !strings.Contains(m[1], "/") {
				continue // a bare file name, not a path
			}
			if !exists(filepath.FromSlash(m[1])) && !exists(relative) {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
}

// pageName matches an upper-case page name such as README.md, with its directory if it has one.
var pageName = regexp.MustCompile(`(?:^|[^\w./-])((?:[\w.-]*/)*[A-Z][A-Z0-9_-]+\.(?:md|txt))\b`)

// docsPath matches a path in the top-level documentation directory, but not a part of a URL or
// of a longer path.
var docsPath = regexp.MustCompile(`(?:^|[^\w./-])(?:\.\.?/)*(docs/[\w./-]*)`)

// notPages lists file names that match pageName but are not pages of this repository.
var notPages = set(`
THIRD-PARTY-NOTICES.txt
TIME-SEGMENT-POSITION.txt
zstd/internal/xxhash/LICENSE.txt
`) // respectively: a file generated for releases, the name pattern of quarantine reports, and a dependency's licence

// missingPages returns the pages and documentation paths that line names and that do not
// exist. A page name may omit leading directories; files holds the repository's files.
func missingPages(line string, files map[string]string) (missing []string) {
	if !strings.Contains(line, ".md") && !strings.Contains(line, ".txt") && !strings.Contains(line, "docs/") {
		return nil // this substring check is much faster than the regular expressions below
	}
	for _, m := range docsPath.FindAllStringSubmatch(line, -1) {
		if name := strings.TrimRight(m[1], "."); !exists(filepath.FromSlash(name)) {
			missing = append(missing, name)
		}
	}
	for _, m := range pageName.FindAllStringSubmatch(line, -1) {
		name := strings.TrimLeft(m[1], "./")
		found := notPages[name] || strings.HasPrefix(m[1], "//") // a name that starts with "//" is part of a URL
		for file := range files {
			found = found || strings.HasSuffix("/"+filepath.ToSlash(file), "/"+name)
		}
		if !found && !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
	}
	return missing
}

// Comments, scripts and pages may cite only documents that a reader of the repository can open.
func TestFilesCiteOnlyPagesThatExist(t *testing.T) {
	t.Chdir(root)
	files := textFiles(t)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		for i, line := range strings.Split(files[name], "\n") {
			for _, page := range missingPages(line, files) {
				t.Errorf("%s:%d: %s is not in the repository; state the fact, or cite a KIP or an existing page",
					name, i+1, page)
			}
		}
	}
}

func TestMissingPagesAreDetected(t *testing.T) {
	t.Chdir(root)
	// Each test case contains a "|", which is removed before use. It keeps this file from citing
	// the missing pages itself.
	for line, want := range map[string]string{
		"// as the broker does (NOTES.|md 4.2)":            "NOTES.|md",
		"# see WIRE-FORMATS.|txt, README.md and PLAN.|md.": "WIRE-FORMATS.|txt PLAN.|md",
		"[more](../nowhere/README.|md)":                    "nowhere/README.|md",
		"see do|cs/users/nothing.md.":                      "do|cs/users/nothing.md",
		"(../do|cs/nothing/README.|md#top)":                "do|cs/nothing/README.|md",
		"see ../../ARCHITECTURE.md and formats/README.md":  "",
		"docs/users/*.md, such as docs/users/security.md.": "",
		"https://example.com/docs/a/NOTES.md":              "",
	} {
		line = strings.ReplaceAll(line, "|", "")
		want = strings.ReplaceAll(want, "|", "")
		if got := strings.Join(missingPages(line, textFiles(t)), " "); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// Every package needs one package comment that starts with the package name and is long enough to
// explain what the package is for and which packages call it.
func TestEveryPackageHasAPackageComment(t *testing.T) {
	t.Chdir(root)
	const least = 150 // minimum length in bytes; a shorter comment is only a title
	_, pkgs := sources(t)
	for _, p := range pkgs {
		var comments []string
		name := ""
		for _, f := range p.files {
			name = f.Name.Name
			if f.Doc != nil {
				comments = append(comments, f.Doc.Text())
			}
		}
		want := "Package " + name + " "
		if name == "main" {
			want = "Command "
			if p.dir != "." {
				want += filepath.Base(p.dir) + " "
			}
		}
		switch {
		case len(comments) == 0:
			t.Errorf("%s has no package comment", p.dir)
		case len(comments) > 1:
			t.Errorf("%s has %d package comments; keep one", p.dir, len(comments))
		case !strings.HasPrefix(comments[0], want):
			t.Errorf("%s: the package comment does not start with %q", p.dir, want)
		case name != "main" && len(comments[0]) < least:
			t.Errorf("%s: the package comment is too short to describe the package: %q", p.dir, comments[0])
		}
	}
}

// containsAny reports whether text contains one of the parts. It is far faster than a regular expression without a
// literal prefix, so the scans of all files use it to choose the lines that they match.
func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// unwanted matches paths on a developer's machine and names of authoring tools, which do not belong
// in the project. The patterns are split into fragments so that this file does not match them.
var unwanted = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`(?:^|[\s"'=(:])/(?:wo` + `rk|ro` + `ot|ho` + `me|Us` + `ers)/`,
	`/tmp/pl` + `an\b`,
	`\bsub-?ag` + `ents?\b`,
	`\bchat` + `gpt\b|\bclau` + `de\b|\bcopi` + `lot\b|\blarge language mo` + `del\b`,
}, `|`))

// unwantedParts has a part of each alternative of unwanted, in lower case.
var unwantedParts = strings.Fields("/wo /ro /ho /us /tmp/pl subag sub-ag chat clau copi language")

// findUnwanted returns the first match of unwanted in a line, or "".
func findUnwanted(line string) string {
	if !containsAny(strings.ToLower(line), unwantedParts) {
		return ""
	}
	return unwanted.FindString(line)
}

// unfinished matches the usual markers of unfinished code.
var unfinished = regexp.MustCompile(`\b(?:TO` + `DO|FIX` + `ME|XX` + `X)\b|(?i)not (?:yet )?impl` + `emented`)

// unfinishedParts has a part of each alternative of unfinished, in lower case.
var unfinishedParts = strings.Fields("todo fixme xxx implemented")

// findUnfinished returns the first match of unfinished in a line, or "".
func findUnfinished(line string) string {
	if !containsAny(strings.ToLower(line), unfinishedParts) {
		return ""
	}
	return unfinished.FindString(line)
}

func TestNoFileMentionsADevelopersMachine(t *testing.T) {
	t.Chdir(root)
	for name, text := range textFiles(t) {
		for i, line := range strings.Split(text, "\n") {
			if m := findUnwanted(line); m != "" {
				t.Errorf("%s:%d: %q does not belong in the project", name, i+1, m)
			}
		}
	}
}

func TestNoProductionCodeIsMarkedUnfinished(t *testing.T) {
	t.Chdir(root)
	for name, text := range textFiles(t) {
		if filepath.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || !builds(t, name) {
			continue
		}
		for i, line := range strings.Split(text, "\n") {
			if m := findUnfinished(line); m != "" {
				t.Errorf("%s:%d: %q: finish the code, return an error for the unsupported case, or file an issue",
					name, i+1, m)
			}
		}
	}
}

func TestForbiddenWordPatterns(t *testing.T) {
	for _, bad := range []string{"see /wo" + "rk/notes", `cd "/ho` + `me/me/x"`, "a sub" + "agent wrote this"} {
		if findUnwanted(bad) == "" {
			t.Errorf("%q passes", bad)
		}
	}
	for _, good := range []string{"User-Agent: ottla", "log.dirs=/tmp/kafka-logs", "notes/homework/page.md"} {
		if findUnwanted(good) != "" {
			t.Errorf("%q is rejected", good)
		}
	}
	if findUnfinished("// TO"+"DO: later") == "" || findUnfinished("// the todo list topic") != "" {
		t.Error("the pattern for unfinished code misses a marker or matches ordinary text")
	}
}

// textFiles returns the contents of the project's text files, keyed by path.
func textFiles(t *testing.T) map[string]string {
	t.Helper()
	all, err := loadTextFiles()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

var loadTextFiles = sync.OnceValues(func() (map[string]string, error) {
	const largest = 1 << 20 // bytes; larger files are data, not text for readers
	all := map[string]string{}
	rules, err := os.ReadFile(".gitignore")
	if err != nil {
		return nil, err
	}
	skip := ignored(string(rules))
	err = filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name == ".git" || slices.Contains(skip, name) || d.Name() == "node_modules" {
				return filepath.SkipDir
			}
			return nil
		}
		if name == ".git" { // in a Git worktree, .git is a file
			return nil
		}
		info, err := d.Info()
		if err != nil || !info.Mode().IsRegular() || info.Size() > largest || d.Name() == "go.sum" ||
			slices.Contains(skip, name) {
			return err
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		if bytes.IndexByte(text[:min(len(text), 8000)], 0) < 0 {
			all[name] = string(text)
		}
		return nil
	})
	return all, err
})

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
