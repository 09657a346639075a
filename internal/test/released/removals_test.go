package released_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// A program that follows the manual of the latest release must keep working, or the changelog must say what to change.
func TestAnUpgradeStepNamesEachDocumentedNameThatIsGone(t *testing.T) {
	const listPath = "internal/test/released/" + surfaceFile
	release := testbed.SourceAt(t, testbed.LatestRelease(), "README.md", "docs/users", listPath)
	before := readLines(t, filepath.Join(release, listPath))
	steps := upgradeSteps(string(readFile(t, root+"/CHANGELOG.md")))
	for _, line := range unannounced(before, readLines(t, surfaceFile), manualIn(t, release), steps) {
		t.Errorf("the manual of %s shows %q; restore it, or name it in backticks in an upgrade step: %s",
			testbed.LatestRelease(), itemOf(line).name, line)
	}
}

func TestEachKindOfReleasedItemHasAName(t *testing.T) {
	for _, line := range readLines(t, surfaceFile) {
		if itemOf(line).name == "" {
			t.Errorf("itemPatterns has no pattern for: %s", line)
		}
	}
}

func TestARemovalNeedsAStepOnlyIfItIsDocumented(t *testing.T) {
	const (
		command = "command ottla topic list"
		flag    = "flag ottla topic list --deleted bool"
		metric  = "metric ottla_log_folders gauge"
		label   = "metric ottla_log_folders label folder"
		method  = "go ottla/streams.Table.Filter method func()"
		manual  = "Run `ottla topic list --deleted`, watch ottla_log_folders{folder}, and call table.Filter."
	)
	before := []string{command, flag, metric, label, method, "env OTTLA_UNDOCUMENTED", "flag ottla top --delete bool"}
	for name, c := range map[string]struct {
		gone  []string
		steps string
		want  []string
	}{
		"nothing is gone":       {},
		"not in the manual":     {gone: before[5:]},
		"no step":               {gone: []string{flag, method}, want: []string{flag, method}},
		"a step":                {gone: []string{flag, method}, steps: "Replace `--deleted` and `Table.Filter`."},
		"a longer name":         {gone: []string{metric}, steps: "`ottla_log_folders_up`", want: []string{metric}},
		"outside of backticks":  {gone: []string{label}, steps: "`a` folder `b`", want: []string{label}},
		"gone with its owner":   {gone: []string{command, flag}, steps: "`ottla topic list` is gone."},
		"its owner still there": {gone: []string{flag}, steps: "Run `ottla topic list`.", want: []string{flag}},
	} {
		if got := unannounced(before, difference(before, c.gone), manual, c.steps); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	const changelog = "# Changelog\n## Unreleased\n### Before you upgrade\n#### A\nstep\n### Added\nx\n" +
		"## 1.0.0\n### Before you upgrade\nold\n"
	if got := upgradeSteps(changelog); got != "\n#### A\nstep" {
		t.Errorf("the steps are %q", got)
	}
}

// A publicName is a line of the list of names, in the words that a manual would use for it.
type publicName struct {
	name string
	// owner is the command of a flag, the type of a method, and so on. It is empty if the name stands alone.
	owner string
}

// itemPatterns has the forms of the list's lines. The first match counts.
var itemPatterns = []*regexp.Regexp{
	regexp.MustCompile(`^command (?P<owner>.+): alias (?P<name>\S+)$`),
	regexp.MustCompile(`^command (?P<name>.+)$`),
	regexp.MustCompile(`^flag (?P<owner>.+) --\S+ (?P<name>-\w)$`),
	regexp.MustCompile(`^flag (?P<owner>.+) (?P<name>--\S+) \S+$`),
	regexp.MustCompile(`^exit (?P<name>[^,]+), `),
	regexp.MustCompile(`^json (?P<owner>[a-z -]+?)(?: \S+=\S+)?: (?:.*\.)?(?P<name>[^.\[]+)`),
	regexp.MustCompile(`^env (?P<name>\S+)`),
	regexp.MustCompile(`^go \S*?(?P<owner>[\w()]+)\.(?P<name>[\w()]+) `),
	regexp.MustCompile(`^metric (?P<owner>\S+) label (?P<name>\S+)$`),
	regexp.MustCompile(`^metric (?P<name>\S+)`),
	regexp.MustCompile(`^plugin \w+ \S+: (?P<owner>\S+) accepts (?P<name>.+)$`),
	regexp.MustCompile(`^plugin \w+ (?P<owner>\S+): (?P<name>\S+)`),
	regexp.MustCompile(`^plugin \w+ (?P<name>\S+)`),
	regexp.MustCompile(`^property \S+ (?P<name>\S+)`),
	regexp.MustCompile(`^route [^/]*(?P<name>/[^{]*)`),
}

func itemOf(line string) (it publicName) {
	for _, pattern := range itemPatterns {
		match := pattern.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		it.name = match[pattern.SubexpIndex("name")]
		if i := pattern.SubexpIndex("owner"); i >= 0 {
			it.owner = match[i]
		}
		break
	}
	return it
}

// unannounced returns the lines that are gone although the manual shows their names and the steps do not. A step that
// names a removed command also covers its flags, and likewise for the other owners.
func unannounced(before, after []string, manual, steps string) (lines []string) {
	remaining := map[string]bool{}
	for _, line := range after {
		remaining[itemOf(line).name] = true
	}
	quoted := strings.Join(regexp.MustCompile("`[^`]+`").FindAllString(steps, -1), " ")
	for _, line := range difference(before, after) {
		// "value" stands for any of Ottla's own flag types, so another name of the type removes nothing.
		flag, isOwnType := strings.CutSuffix(line, " value")
		if isOwnType && slices.Contains(after, flag+" duration") {
			continue
		}
		it := itemOf(line)
		goneWithOwner := it.owner != "" && !remaining[it.owner] && mentions(quoted, it.owner)
		if mentions(manual, it.name) && !mentions(quoted, it.name) && !goneWithOwner {
			lines = append(lines, line)
		}
	}
	return lines
}

// mentions reports whether a text has a name, other than as a part of a longer name. A path may be continued.
func mentions(text, name string) bool {
	end := `($|[^\w-])`
	if strings.HasSuffix(name, "/") {
		end = ""
	}
	return regexp.MustCompile(`(^|[^\w-])` + regexp.QuoteMeta(name) + end).MatchString(text)
}

// upgradeSteps returns the steps of the changelog's newest section.
func upgradeSteps(changelog string) string {
	newest := strings.Split(changelog, "\n## ")[1]
	_, steps, _ := strings.Cut(newest, "\n### Before you upgrade")
	steps, _, _ = strings.Cut(steps, "\n### ")
	return steps
}

// manualIn returns the text of all pages below a directory.
func manualIn(t *testing.T, dir string) string {
	var manual strings.Builder
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			manual.Write(readFile(t, filepath.Join(dir, path)))
		}
		return err
	}))
	return manual.String()
}
