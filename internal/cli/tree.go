package cli

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
)

// Tree returns the commands that Run accepts, for inspection. It includes the commands and
// flags that cobra adds only when it executes one.
func Tree(h command.Host) *cobra.Command {
	root := newRoot(h)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpFlag()
	root.InitDefaultVersionFlag()
	return root
}
