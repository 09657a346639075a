package released_test

import (
	"flag"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

const (
	surfaceFile   = "testdata/surface.txt"
	appendCommand = "go test ./internal/test/released -run TestSurface -append"
)

var appendNew = flag.Bool("append", false, "add new items to "+surfaceFile+"; never removes any")

// surface lists the parts of Ottla's public interface, one per line. Each line states a single
// fact, so that a new feature adds lines without changing existing ones.
type surface []string

func (s *surface) add(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

func sorted(lines []string) []string { return slices.Compact(slices.Sorted(slices.Values(lines))) }

func TestSurface(t *testing.T) {
	var found surface
	m := loadModule(t)
	m.addPublicNames(&found)
	m.addEnvironment(&found)
	addProperties(&found)
	m.addServiceProperties(&found)
	addPlugins(&found, builtin.Plugins())
	addCommands(&found, cli.Tree(newHost()))
	runProduct(t, m, &found)

	listed := readLines(t, surfaceFile)
	if *appendNew && !t.Failed() {
		listed = sorted(slices.Concat(listed, found))
		check(t, os.WriteFile(surfaceFile, []byte(strings.Join(listed, "\n")+"\n"), 0o644))
	}
	if gone := difference(listed, found); len(gone) > 0 {
		t.Errorf("released items were removed or changed; restore them (docs/users/compatibility.md):\n  %s",
			strings.Join(gone, "\n  "))
	}
	if added := sorted(difference(found, listed)); len(added) > 0 {
		t.Errorf("new items are not in %s:\n  %s\nOnce listed they must stay. To list them, run:\n  %s",
			surfaceFile, strings.Join(added, "\n  "), appendCommand)
	}
	if !slices.Equal(listed, sorted(listed)) {
		t.Errorf("%s is not sorted, or has duplicates. Run:\n  %s", surfaceFile, appendCommand)
	}
}

// The list of public names may only grow. This test checks its Git history, so it fails even if a
// feature is removed together with its line.
func TestListOnlyGrows(t *testing.T) {
	if _, err := output(".", testbed.Program(t, "git"), "ls-files", "--error-unmatch", surfaceFile); err != nil {
		suite.Missing(t, "the git history", "run the tests in a git clone")
	}
	if deleted := deletedLines(t, surfaceFile); len(deleted) > 0 {
		t.Errorf("lines were deleted from %s; restore them:\n  %s", surfaceFile, strings.Join(deleted, "\n  "))
	}
}

// deletedLines returns the lines that were in a file at any point in its Git history but are no
// longer in it.
func deletedLines(t *testing.T, file string) []string {
	t.Helper()
	patches, err := output(filepath.Dir(file), "git", "log", "--follow", "--format=", "--patch", "--unified=0",
		"--no-color", "--no-ext-diff", "--", filepath.Base(file))
	check(t, err)
	var ever []string
	for line := range strings.SplitSeq(patches, "\n") {
		if added, ok := strings.CutPrefix(line, "+"); ok && added != "" && !strings.HasPrefix(added, "++ ") {
			ever = append(ever, added)
		}
	}
	return sorted(difference(ever, readLines(t, file)))
}

func addProperties(s *surface) {
	// The indexes are the config type IDs in DescribeConfigs responses.
	types := []string{1: "boolean", "string", "int", "short", "long", "double", "list", "class", "password"}
	for scope, all := range map[string]iter.Seq[*config.Property]{
		"broker":         config.Properties(),
		"topic":          config.TopicProperties(),
		"group":          config.GroupProperties(),
		"client-metrics": config.ClientProperties(),
	} {
		for p := range all {
			s.add("property %s %s %s", scope, p.Name, types[p.Type])
		}
	}
}

// addCommands lists every flag that each command accepts, including inherited flags, so that a flag
// may move between a command and its parent.
func addCommands(s *surface, cmd *cobra.Command) {
	path := cmd.CommandPath()
	s.add("command %s", path)
	for _, alias := range cmd.Aliases {
		s.add("command %s: alias %s", path, alias)
	}
	addFlag := func(f *pflag.Flag) {
		s.add("flag %s --%s %s", path, f.Name, flagType(f))
		if f.Shorthand != "" {
			s.add("flag %s --%s -%s", path, f.Name, f.Shorthand)
		}
	}
	// A command with subcommands counts if it has flags of its own, as "ottla sql" does.
	if !cmd.HasSubCommands() || !cmd.HasParent() || cmd.LocalNonPersistentFlags().HasAvailableFlags() {
		cmd.LocalFlags().VisitAll(addFlag)
		cmd.InheritedFlags().VisitAll(addFlag)
	}
	for _, sub := range cmd.Commands() {
		addCommands(s, sub)
	}
}

// flagType returns pflag's name for a flag's type. Ottla's own flag types are all reported as
// "value", because their names are internal.
func flagType(f *pflag.Flag) string {
	if goType := fmt.Sprintf("%T", f.Value); !strings.HasPrefix(goType, "*pflag.") {
		return "value"
	}
	return f.Value.Type()
}
