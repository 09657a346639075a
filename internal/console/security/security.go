// Package security is the console's section on SCRAM users, ACLs, roles and quotas. Each has a list with
// forms to add and remove its items. The package has no state of its own, and the brokers authorize
// every read and change.
//
// To run the main tests of this package:
//
//	go test ./internal/console
//	./test full ./compat/console
package security

import (
	"context"
	"errors"
	"net/http"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

const (
	usersPath   = "/security"
	aclsPath    = "/security/acls"
	rolesPath   = "/security/roles"
	membersPath = rolesPath + "/members"
	checkPath   = "/security/check"
	quotasPath  = "/security/quotas"
)

// Section returns the security pages.
func Section() web.Section {
	return web.Section{Name: "Security", Path: usersPath, Icon: "security", Names: userNames, Routes: func(m *web.Mux) {
		m.Page("GET "+usersPath, listUsers)
		m.Change("/new/user", web.Change{Form: userForm, Plan: planUser})
		m.Change("/security/users/{user}/password", web.Change{Form: userForm, Plan: planUser})
		m.Change("/security/users/{user}/delete", web.Change{Plan: planDeleteUser})
		m.Page("GET "+aclsPath, listACLs)
		m.Change("/new/acl", web.Change{Form: aclForm, Plan: planAddACLs})
		m.Change(aclsPath+"/delete", web.Change{Plan: planDeleteACL})
		m.Page("GET "+rolesPath, listRoles)
		m.Page("GET "+membersPath, listMembers)
		m.Change("/new/member", web.Change{Form: memberForm, Plan: planAddMember})
		m.Change(rolesPath+"/remove", web.Change{Plan: planRemoveMember})
		m.Change(rolesPath+"/delete", web.Change{Plan: planDeleteRole})
		m.Page("GET "+checkPath, checkAccess)
		m.Page("GET "+quotasPath, listQuotas)
		m.Change("/new/quota", web.Change{Form: quotaForm, Plan: planSetQuota})
		m.Change(quotasPath+"/delete", web.Change{Plan: planDeleteQuota})
	}}
}

func cached[T any](r *web.Request, key string, load func(context.Context) (T, error)) (T, error) {
	return web.Cached(r, "security/"+key, time.Second, load)
}

// tab returns the page of a list. If the list cannot be read, the other tabs remain.
func tab(action ui.Button, body ui.Node, err error, requires string) (*ui.Page, error) {
	switch {
	case errors.Is(err, admin.ErrNoAuthorizer):
		action.Disabled = "The cluster has no authorizer"
		body = ui.Empty("lock",
			"ACLs are not enforced",
			ui.E("p", "Every client may do everything. To use ACLs, set this property on all nodes:"),
			ui.Command("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		)
	case err != nil && web.Status(err) == http.StatusForbidden:
		body = ui.Empty("lock", "Not authorized", ui.E("p", "This list requires ", requires, " on the cluster."))
	case err != nil:
		body = ui.Error(err)
	}
	action.Icon = "plus"
	action.Primary = true
	return &ui.Page{
		Title:   "Security",
		Actions: action,
		Body:    body,
		Refresh: 5 * time.Second,
		Tabs:    tabs(),
	}, nil
}

func tabs() []ui.Ref {
	return []ui.Ref{
		{Label: "Users", Href: usersPath},
		{Label: "ACLs", Href: aclsPath},
		{Label: "Roles", Href: rolesPath},
		{Label: "Quotas", Href: quotasPath},
		{Label: "Check access", Href: checkPath},
	}
}
