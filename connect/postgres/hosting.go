package postgres

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// hosting holds the instructions that validation errors give for one hosted PostgreSQL service. Advice such as "ALTER
// SYSTEM SET wal_level = logical" is useless on Amazon RDS, which denies that statement and has a parameter group
// instead. A service is recognized by a role that it creates. The zero value stands for a self-managed server.
type hosting struct {
	role        string // a role whose existence identifies the service
	parameters  string // where the user changes the server's parameters
	logical     string // how to enable logical decoding; empty if wal_level is set directly
	replication string // how to let the role %s replicate; empty if ALTER ROLE works
	domain      string // the end of the service's host names, which identifies it if the login fails
	slotLoss    string // when the service removes a replication slot by itself
}

func hostings() []hosting {
	return []hosting{
		{
			role:       "rds_replication",
			parameters: "the parameter group of the RDS instance or Aurora cluster",
			logical: "set rds.logical_replication=1 in the parameter group of the RDS instance or Aurora cluster, " +
				"and reboot it; on Aurora, connect to the writer",
			replication: "run: GRANT rds_replication TO %s;",
			domain:      ".rds.amazonaws.com",
		},
		{
			role:       "alloydbsuperuser",
			parameters: "the database flags of the AlloyDB instance",
			logical:    "set the database flag alloydb.logical_decoding=on, which restarts the instance",
		},
		{
			role:       "cloudsqlsuperuser",
			parameters: "the database flags of the Cloud SQL instance",
			logical:    "set the database flag cloudsql.logical_decoding=on, which restarts the instance",
		},
		{role: "azure_pg_admin", parameters: "the server parameters in Azure", domain: ".database.azure.com"},
		{role: "supabase_admin", parameters: "the Postgres config of the Supabase project", domain: ".supabase.co"},
		{
			role:        "neon_superuser",
			parameters:  "the Neon project, through Neon's support",
			logical:     "enable logical replication in the settings of the Neon project",
			replication: "in place of %s, use a role that was created with Neon's console, CLI or API",
			domain:      ".neon.tech",
			slotLoss:    "Neon can remove a slot after about 40 idle hours, and removes all slots of a restored branch",
		},
	}
}

func hostingRoles() (roles []string) {
	for _, h := range hostings() {
		roles = append(roles, h.role)
	}
	return roles
}

// hostingOf returns the service that runs a server with these roles.
func hostingOf(roles []string) hosting {
	for _, h := range hostings() {
		if slices.Contains(roles, h.role) {
			return h
		}
	}
	return hosting{}
}

// hostingAt returns the service that a host name belongs to. Google's services have plain IP addresses.
func hostingAt(host string) hosting {
	for _, h := range hostings() {
		if h.domain != "" && strings.HasSuffix(strings.ToLower(host), h.domain) {
			return h
		}
	}
	return hosting{}
}

// set returns the instruction for changing a server parameter that requires a restart.
func (h hosting) set(name string, value any) string {
	if h.parameters == "" {
		return fmt.Sprintf("run this and restart the server: ALTER SYSTEM SET %s = %v;", name, value)
	}
	return fmt.Sprintf("set %s=%v in %s, and restart the server", name, value, h.parameters)
}

func (h hosting) enableLogical() string { return cmp.Or(h.logical, h.set("wal_level", "logical")) }

func (h hosting) allowReplication(role string) string {
	return fmt.Sprintf(cmp.Or(h.replication, "run: ALTER ROLE %s REPLICATION;"), role)
}

// createRole returns the instruction for creating a role that can replicate.
func (h hosting) createRole(role string) string {
	if h.replication != "" {
		return "create a role that may replicate: CREATE ROLE " + role + " LOGIN PASSWORD '…'; then " +
			h.allowReplication(role)
	}
	return "create the role: CREATE ROLE " + role + " LOGIN REPLICATION PASSWORD '…';"
}

// admit returns the instruction for a server that rejects a role or its address. A hosted service reports that as a
// missing line of pg_hba.conf too, although the user cannot edit that file.
func (h hosting) admit(role string) string {
	const hosted = "set database.sslmode=require, and allow the worker's address in the service's network rules"
	if h.role != "" {
		return "the role needs LOGIN, and the service must admit the worker: " + hosted +
			". Then run: ALTER ROLE " + role + " LOGIN;"
	}
	return "the role needs LOGIN and a line in pg_hba.conf (on a hosted service, " + hosted +
		"). Add the line, then run: ALTER ROLE " + role + " LOGIN; SELECT pg_reload_conf();"
}

// freeSlot returns the instruction for a server whose replication slots are all in use.
func (h hosting) freeSlot() string {
	if h.parameters == "" {
		return "drop an unused slot, or raise max_replication_slots with ALTER SYSTEM and restart the server"
	}
	return "drop an unused slot, or raise max_replication_slots in " + h.parameters + ", and restart the server"
}
