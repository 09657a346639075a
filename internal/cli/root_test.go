package cli_test

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
)

func TestHelpListsEachCommandUnderATask(t *testing.T) {
	aboutTheProgram := []string{"completion", "help", "man", "version"}
	for _, cmd := range cli.Tree(command.Host{}).Commands() {
		if cmd.GroupID == "" && !slices.Contains(aboutTheProgram, cmd.Name()) {
			t.Errorf("%s is in none of helpSections", cmd.Name())
		}
	}
}

func TestBothNamesOfACommandHaveTheSameFlags(t *testing.T) {
	root := cli.Tree(command.Host{})
	flags := func(path string) string {
		cmd, rest, err := root.Find(strings.Fields(path))
		if err != nil || len(rest) > 0 {
			t.Fatalf("%s is not a command: %v", path, err)
		}
		cmd.InheritedFlags() // merges them into Flags
		return cmd.Flags().FlagUsages()
	}
	for usual, second := range map[string]string{
		"backup":                "cluster backup",
		"restore":               "storage restore",
		"restore end-rehearsal": "cluster end-rehearsal",
	} {
		if flags(usual) != flags(second) {
			t.Errorf("%s has\n%s\nand %s has\n%s", usual, flags(usual), second, flags(second))
		}
	}
}
