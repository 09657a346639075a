package lint_test

import (
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// mapped lists the packages whose comment has a map of their files: an indented table of subjects and file names.
// A name may have wildcards, as in journal*.go.
const mapped = `
connect/mysql
internal/broker
internal/node
internal/node/auth
internal/node/health
internal/node/migrator
internal/sql
internal/storage
`

// mapEntry matches a file name in a map, but not the last element of a path into another package.
var mapEntry = regexp.MustCompile(`\s([\w*]+\.go)\b`)

// compareMap returns the files that the map in a package comment lacks, and its entries that match no file.
func compareMap(comment string, files []string) (unlisted, stale []string) {
	unlisted = slices.DeleteFunc(slices.Clone(files), func(file string) bool { return file == "doc.go" })
	for line := range strings.Lines(comment) {
		if !strings.HasPrefix(line, "\t") {
			continue
		}
		for _, m := range mapEntry.FindAllStringSubmatch(line, -1) {
			isListed := func(file string) bool {
				ok, _ := path.Match(m[1], file) // mapEntry matches no malformed pattern
				return ok
			}
			if !slices.ContainsFunc(files, isListed) {
				stale = append(stale, m[1])
			}
			unlisted = slices.DeleteFunc(unlisted, isListed)
		}
	}
	return unlisted, stale
}

func TestMapsListTheFilesOfTheirPackages(t *testing.T) {
	t.Chdir(root)
	_, pkgs := sources(t)
	for dir := range set(mapped) {
		i := slices.IndexFunc(pkgs, func(p sourcePackage) bool { return p.dir == dir })
		if i < 0 {
			t.Errorf("%s is in the list of mapped packages, but is no package", dir)
			continue
		}
		var comment string
		var files []string
		for _, name := range slices.Sorted(maps.Keys(pkgs[i].files)) {
			comment += pkgs[i].files[name].Doc.Text()
			files = append(files, filepath.Base(name))
		}
		unlisted, stale := compareMap(comment, files)
		for _, file := range unlisted {
			t.Errorf("%s: the map in the package comment lacks %s", dir, file)
		}
		for _, entry := range stale {
			t.Errorf("%s: the map in the package comment lists %s, which matches no file", dir, entry)
		}
	}
}

func TestMapRuleFindsUnlistedFilesAndStaleEntries(t *testing.T) {
	const comment = "Package p starts at prose.go.\n\n\treading  read*.go, gone.go\n\tothers   sub/other.go\n"
	unlisted, stale := compareMap(comment, []string{"doc.go", "prose.go", "read.go", "read_cold.go"})
	if !slices.Equal(unlisted, []string{"prose.go"}) || !slices.Equal(stale, []string{"gone.go"}) {
		t.Errorf("unlisted = %q and stale = %q, want prose.go and gone.go", unlisted, stale)
	}
}
