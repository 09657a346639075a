package cli

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/userdelete"
	"ottla.dev/ottla/internal/security/acl"
)

// appliedUsers gives `ottla apply` the rules of `ottla user delete` and `ottla user create`: a pruned user loses the
// rights that the files do not have, and a new user inherits none from a deleted user.
type appliedUsers struct {
	command.Host
	admin   *admin.Client
	want    *manifest.Set
	changes []*plan.Change
	// losers has the deletions of the users who lose their rights.
	losers []*plan.Change
}

func (u *appliedUsers) changesWith(action plan.Action) []*plan.Change {
	return slices.DeleteFunc(slices.Clone(u.changes), func(c *plan.Change) bool {
		return c.Kind != manifest.Users || c.Action != action
	})
}

// isSettled reports whether the files or the plan decide about a resource.
func (u *appliedUsers) isSettled(key manifest.Key, isWanted bool) bool {
	return isWanted || u.want.Unmanaged[key] ||
		slices.ContainsFunc(u.changes, func(c *plan.Change) bool { return c.Key == key })
}

func (u *appliedUsers) settlesACL(b acl.Binding) bool {
	_, isWanted := u.want.ACLs[b.String()]
	return u.want.Unmanaged[manifest.Key{Kind: manifest.ACLs, Name: b.Principal}] ||
		u.isSettled(manifest.Key{Kind: manifest.ACLs, Name: b.String()}, isWanted)
}

func (u *appliedUsers) settlesQuota(entity admin.QuotaEntity) bool {
	name := manifest.Entity(entity).String()
	_, isWanted := u.want.Quotas[name]
	return u.isSettled(manifest.Key{Kind: manifest.Quotas, Name: name}, isWanted)
}

// checkNew returns a problem for each new user who would inherit a right.
func (u *appliedUsers) checkNew(ctx context.Context) (problems []plan.Problem, _ error) {
	created := u.changesWith(plan.Create)
	var names []string
	for _, c := range created {
		names = append(names, c.Name)
	}
	left, err := userdelete.Leftovers(ctx, u.admin, names...)
	for _, c := range created {
		if err := userdelete.Inherited(c.Name, slices.DeleteFunc(left[c.Name], u.settlesACL)); err != nil {
			problems = append(problems, plan.Problem{Key: c.Key, At: u.want.Positions[c.Key], Err: err})
		}
	}
	return problems, err
}

// review says what depends on the pruned users, and finds those who lose their rights.
func (u *appliedUsers) review(ctx context.Context) {
	const most = 20 // each full review reads the topics of Connect and SQL
	deleted := u.changesWith(plan.Delete)
	for i, change := range deleted {
		find := userdelete.Find
		if i >= most {
			find = userdelete.FindSessions
		}
		facts := find(ctx, u.admin, change.Name)
		facts.IgnoreACLs(u.settlesACL)
		u.WarnEach(facts.Warnings())
		if lost := facts.LostRights(); lost != "" {
			fmt.Fprintln(u.Err, output.Escape(lost))
		}
		if !facts.KeepsRights() {
			u.losers = append(u.losers, change)
		}
	}
	if len(deleted) > most {
		u.Warn("only the first %d of the %d deleted users were checked for what they own", most, len(deleted))
	}
}

// removeRights follows the execution of the plan.
func (u *appliedUsers) removeRights(ctx context.Context, outcomes map[*plan.Change]apply.Outcome) error {
	removal := userdelete.Removal{KeepsACL: u.settlesACL, KeepsQuota: u.settlesQuota}
	for _, change := range u.losers {
		if outcome, ran := outcomes[change]; ran && outcome.Status == apply.Done {
			removal.Users = append(removal.Users, change.Name)
		}
	}
	done, err := removal.Run(ctx, u.admin)
	printRemovals(u.Host, done)
	return err
}

func printRemovals(h command.Host, lines []string) {
	for _, line := range lines {
		fmt.Fprintln(h.Err, output.Escape(line))
	}
}
