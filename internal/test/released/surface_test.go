package released_test

import (
	"flag"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/kafka/config"
)

const (
	surfaceFile   = "testdata/surface.txt"
	updateCommand = "go test ./internal/test/released -run TestSurface -update"
)

var update = flag.Bool("update", false, "rewrite "+surfaceFile)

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

	current := sorted(found)
	if *update && !t.Failed() {
		check(t, os.WriteFile(surfaceFile, []byte(strings.Join(current, "\n")+"\n"), 0o644))
	}
	if listed := readLines(t, surfaceFile); !slices.Equal(listed, current) {
		t.Errorf("%s is out of date. Run:\n  %s\nGone:\n  %s\nNew:\n  %s", surfaceFile, updateCommand,
			strings.Join(difference(listed, current), "\n  "), strings.Join(difference(current, listed), "\n  "))
	}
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
