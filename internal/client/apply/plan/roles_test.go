package plan_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
)

const (
	rolesOn  = "\nbrokers: [{id: default, config: {ottla.acl.groups.enable: true}}]"
	ownAlter = "\nacls: [{principal: 'User:me', cluster: true, operations: alter}]"
)

func operators(members string) string {
	return "roles: [{name: ops, members: [" + members + "], acls: [{cluster: true, operations: alter}]}]"
}

// planRoles plans as User:me, who is no super user, and prunes all ACLs.
func planRoles(t *testing.T, have, want string, roles, static admin.RoleSwitch) *plan.Plan {
	t.Helper()
	state := plan.NewState()
	state.Set = resources(t, have)
	state.Access = plan.Access{Principal: "User:me", IsSuperUser: new(false), Roles: roles, StaticRoles: static}
	return plan.Make(resources(t, want), state, plan.Options{Prune: plan.Scope{manifest.ACLs: {"*"}}})
}

func TestLockoutCountsRolesAndTheirSwitch(t *testing.T) {
	const omitted = "\nbrokers: [{id: default}]"
	const (
		on      = admin.RolesOn
		off     = admin.RolesOff
		unknown = admin.RolesUnknown
	)
	member := operators("me")
	for _, c := range []struct {
		name, have, want string
		roles, static    admin.RoleSwitch
		locksOut         bool
	}{
		{"leaving the role", member, operators("you"), on, off, true},
		{"leaving with a right of its own", member, operators("you") + ownAlter, on, off, false},
		{"the role loses the right", member, "roles: [{name: ops, members: me}]", on, off, true},
		{"moving to a role", ownAlter, member, on, off, false},
		{"moving to a disabled role", ownAlter, member, off, off, true},
		{"moving to a role that may be disabled", ownAlter, member, unknown, unknown, true},
		{"moving between roles", member, strings.Replace(member, "ops", "sre", 1), unknown, unknown, false},
		{"moving and enabling", ownAlter, member + rolesOn, off, off, false},
		{"omitting the switch", member + rolesOn, member + omitted, on, off, true},
		{"omitting it before a grant", member + rolesOn, member + omitted + ownAlter, on, off, true},
		{"omitting what the properties have", member + rolesOn, member + omitted, on, on, false},
	} {
		problems := fmt.Sprint(planRoles(t, c.have, c.want, c.roles, c.static).Problems)
		if strings.Contains(problems, "who runs this command") != c.locksOut {
			t.Errorf("%s: the problems are %s", c.name, problems)
		}
	}
}

func TestRightsNameTheRole(t *testing.T) {
	const gain = "User:you gains ALTER, DESCRIBE on the cluster as a member of Group:ops"
	for _, c := range []struct {
		have, want string
		roles      admin.RoleSwitch
		rights     string
	}{
		{operators(""), operators("you"), admin.RolesOn, gain},
		{operators("you"), operators(""), admin.RolesOn, strings.Replace(gain, "gains", "loses", 1)},
		{operators(""), operators("you"), admin.RolesOff, ""},
		{operators("") + ownAlter, operators("me") + ownAlter, admin.RolesOn, ""},
		{
			operators("you"), operators("you") + rolesOn, admin.RolesOff,
			"Group:ops gains ALTER, DESCRIBE on the cluster " + gain,
		},
	} {
		if got := fmt.Sprint(planRoles(t, c.have, c.want, c.roles, admin.RolesOff).Rights); got != "["+c.rights+"]" {
			t.Errorf("from %s to %s: got %s, want %s", c.have, c.want, got, c.rights)
		}
	}
}

func TestRolesThatCannotTakeEffect(t *testing.T) {
	play(t, []scenario{
		{
			name:  "a denial",
			want:  "acls: [{principal: 'Group:ops', topic: t, operations: read, permission: deny}]",
			state: func(s *plan.State) { s.Access.Roles = admin.RolesOn },
			lines: []string{"create acl", `problem acl Group:ops may not READ LITERAL TOPIC "t": a role can only`},
		},
		{
			name:  "the switch is off",
			want:  operators("you"),
			state: func(s *plan.State) { s.Access.Roles = admin.RolesOff },
			lines: []string{
				"create acl Group:ops", "create acl User:you", "note role ops: roles grant no rights",
				"note acl Group:ops",
			},
		},
	})
}

func TestAnEmptyListOfRolesIsARisk(t *testing.T) {
	play(t, []scenario{{
		have:  "roles: [{name: ops, members: you}]" + ownAlter,
		want:  "roles: []",
		prune: "roles:*",
		lines: []string{"delete acl User:you"},
		risk:  "may be missing by mistake",
	}})
}

func TestExportedRolesAreReadBackUnchanged(t *testing.T) {
	set := resources(t, `
roles:
  - {name: 'Group:Group:a', members: ['User:User:b', 'User:Group:c', 'CN=d,O=e', no]}
  - {name: /eng/data team, acls: [{topic: t, pattern: prefixed, host: 10.0.0.1, operations: [read, write]}]}
acls:
  - {principal: 'Group:*', topic: t, operations: read}
  - {principal: 'Group:a', topic: t, operations: read, permission: deny}
  - {principal: 'User:*', user: 'Group:a', operations: describeTokens}`)
	text, err := manifest.NewWriter(set).Write(manifest.ACLs)
	if err != nil || !maps.Equal(resources(t, string(text)).ACLs, set.ACLs) {
		t.Errorf("the export differs (%v):\n%s", err, text)
	}
}

func TestExportKeepsTheACLsOfAGroupWithoutMembers(t *testing.T) {
	set := resources(t, "acls: [{principal: 'Group:a', topic: t, operations: read}]")
	text, err := manifest.NewWriter(set).Write(manifest.ACLs)
	if err != nil || resources(t, string(text)).Declared[manifest.Roles] {
		t.Errorf("the export has a list of roles (%v):\n%s", err, text)
	}
}
