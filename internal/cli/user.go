package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/userdelete"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/text/textfile"
)

func newUser(h command.Host) *cobra.Command {
	return command.ClusterGroup(h, &cobra.Command{
		Use:   "user",
		Short: "Create, list and delete SCRAM users",
		Long: "Creates, lists and deletes users that authenticate with SCRAM-SHA-256 or SCRAM-SHA-512.\n" +
			"The cluster stores keys derived from the salted password, not the password itself.",
	}, newUserCreate, newUserList, newUserDelete)
}

// mechanismFlag returns the value of --mechanism in upper case.
func mechanismFlag(name string) (string, error) {
	m := strings.ToUpper(name)
	if m != config.ScramSHA256 && m != config.ScramSHA512 {
		return "", command.UsageErrorf("invalid --mechanism %q: expected %s or %s",
			name, config.ScramSHA256, config.ScramSHA512)
	}
	return m, nil
}

// maxPassword is the size limit of a password, in bytes.
const maxPassword = 64 << 10

// secret reads a password from the first line of standard input.
func secret(ctx context.Context, h command.Host) (string, error) {
	lines, err := textfile.NewLines(command.CancelableReader(ctx, h.In), textfile.Options{MaxRecord: maxPassword})
	if err != nil {
		return "", err
	}
	line, err := lines.Next()
	switch {
	case len(line) > 0:
		return string(line), nil
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("reading the password, which must be UTF-8: %w", err)
	}
	return "", errors.New("missing password: pass it as the first line of standard input")
}

func newUserCreate(h command.Host, c *command.Cluster) *cobra.Command {
	var mechanism string
	var iterations int32
	var disconnect, keepRights, yes bool
	cmd := &cobra.Command{
		Use:   "create USER",
		Short: "Create a user or change a user's password",
		Long: "Creates a user or changes a user's password. The password is read from the first line of\n" +
			"standard input, which keeps it out of the process list and the shell history.\n\n" +
			"Connections that have logged in with the old password stay open. If the password has leaked, add\n" +
			"--disconnect, which also replaces the user's password for the other mechanism.",
		Example: "  echo 'correct horse' | ottla user create alice",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := mechanismFlag(mechanism)
			if err != nil {
				return err
			}
			password, err := secret(cmd.Context(), h)
			if err != nil {
				return err
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				return setUserPassword(ctx, h, a, passwordChange{
					credentials: []admin.Credential{{User: args[0], Mechanism: m, Iterations: iterations}},
					password:    password,
					disconnect:  disconnect,
					keepRights:  keepRights,
				}, yes)
			})
		},
	}
	cmd.Flags().StringVarP(&mechanism, "mechanism", "m", config.ScramSHA512,
		"SCRAM `mechanism`: SCRAM-SHA-256 or SCRAM-SHA-512")
	cmd.Flags().Int32Var(&iterations, "iterations", sasl.MinIterations,
		"`number` of password hashing iterations: 4096 to 16384")
	cmd.Flags().BoolVar(&disconnect, "disconnect", false, disconnectUsage)
	cmd.Flags().BoolVar(&keepRights, "keep-rights", false, "give a new user the rights that a deleted user has left")
	cmd.Flags().BoolVar(&yes, "yes", false, accessYesUsage)
	return cmd
}

func newUserList(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var all bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List users",
		Long:    "Lists users. Columns: user, mechanism, iterations.",
		Args:    command.Arguments(0, 0),
		RunE: c.RunAdmin(func(ctx context.Context, a *admin.Client, _ []string) error {
			items, err := a.ListCredentials(ctx)
			if err != nil {
				return err
			}
			return f.Print(h.Out, slices.DeleteFunc(items, func(c admin.Credential) bool {
				return !all && userdelete.IsOwnerKey(c.User)
			}))
		}),
	}
	f.AddFlag(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "include the keys that sign the owners of connectors and views")
	return cmd
}
