package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/userdelete"
	"ottla.dev/ottla/internal/text/human"
)

const userDeleteLong = `Deletes a user's credentials for all mechanisms, or for one. With the last credential,
the user's connections, sessions and delegation tokens end within seconds, on all nodes.
Connections between nodes stay open.

The user's ACLs, roles, connectors and views remain. The command first warns of them, and of a
login that you or the nodes would lose. At a terminal, it then asks for confirmation.`

// userDeletion holds the options of `ottla user delete`.
type userDeletion struct {
	command.Host
	cluster   *command.Cluster
	mechanism string // "" for all
	yes       bool
}

func newUserDelete(h command.Host, c *command.Cluster) *cobra.Command {
	d := &userDeletion{Host: h, cluster: c}
	cmd := &cobra.Command{
		Use:     "delete USER",
		Short:   "Delete a user's SCRAM credentials, and end the user's connections",
		Long:    userDeleteLong,
		Example: "  ottla user delete alice",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if d.mechanism != "" {
				if d.mechanism, err = mechanismFlag(d.mechanism); err != nil {
					return err
				}
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				return d.run(ctx, a, args[0])
			})
		},
	}
	cmd.Flags().StringVarP(&d.mechanism, "mechanism", "m", "", "delete only the credential for this `mechanism`")
	command.YesFlag(cmd, &d.yes)
	return cmd
}

func (d *userDeletion) deletes(mechanism string) bool {
	return d.mechanism == "" || d.mechanism == mechanism
}

func (d *userDeletion) run(ctx context.Context, a *admin.Client, user string) error {
	have, err := a.ListCredentials(ctx, user)
	if err != nil {
		return err
	}
	kept := slices.DeleteFunc(slices.Clone(have), func(c admin.Credential) bool { return d.deletes(c.Mechanism) })
	var facts userdelete.Facts
	if len(kept) < len(have) { // otherwise DeleteCredentials names what is missing
		facts = userdelete.Find(ctx, a, user)
		_, login := identity(d.cluster.Resolved().Props)
		facts.IsOperator = login.User == user && d.deletes(login.Mechanism)
		warnings := facts.Warnings()
		if len(kept) > 0 {
			warnings = facts.LoginWarnings()
		}
		if err := d.WarnAndConfirm(ctx, warnings, d.yes); err != nil {
			return err
		}
	}
	n, err := a.DeleteCredentials(ctx, user, d.mechanism)
	if err != nil {
		return err
	}
	fmt.Fprintf(d.Out, "deleted %s of %s\n", human.Count(n, "credential", "credentials"), user)
	switch open := facts.Sessions.Revocable; {
	case len(kept) > 0:
		d.Warn("the connections of %q stay open, because the user still has a %s credential", user, kept[0].Mechanism)
	case open > 0:
		fmt.Fprintf(d.Err, "ending %s\n", human.Count(open, "connection or session", "connections and sessions"))
	}
	return nil
}

// warnOfDeletedUsers says what depends on the users that `ottla apply` prunes. The plan itself shows their ACLs.
func warnOfDeletedUsers(ctx context.Context, h command.Host, a *admin.Client, changes []*plan.Change) {
	const most = 20 // each review reads the topics of Connect and SQL
	deleted := slices.DeleteFunc(slices.Clone(changes), func(c *plan.Change) bool {
		return c.Kind != manifest.Users || c.Action != plan.Delete
	})
	for _, change := range deleted[:min(most, len(deleted))] {
		facts := userdelete.Find(ctx, a, change.Name)
		for _, w := range facts.WarningsWithoutACLs() {
			h.Warn("%s", output.Escape(w))
		}
	}
	if len(deleted) > most {
		h.Warn("only the first %d of the %d deleted users were checked for what they own", most, len(deleted))
	}
}
