package postgres

import (
	"cmp"
	"fmt"
	"slices"
)

// hosting holds the instructions that validation errors give for one hosted PostgreSQL service. Advice such as "ALTER
// SYSTEM SET wal_level = logical" is useless on Amazon RDS, which denies that statement and has a parameter group
// instead. A service is recognized by a role that it creates. The zero value stands for a self-managed server.
type hosting struct {
	role        string // a role whose existence identifies the service
	parameters  string // where the user changes the server's parameters
	logical     string // how to enable logical decoding; empty if wal_level is set directly
	replication string // how to let the role %s replicate; empty if ALTER ROLE works
}

func hostings() []hosting {
	return []hosting{
		{
			role:       "rds_replication",
			parameters: "the parameter group of the RDS instance or Aurora cluster",
			logical: "set rds.logical_replication=1 in the parameter group of the RDS instance or Aurora cluster, " +
				"and reboot it",
			replication: "run: GRANT rds_replication TO %s;",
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
		{role: "azure_pg_admin", parameters: "the server parameters in Azure"},
		{role: "supabase_admin", parameters: "the Postgres config of the Supabase project"},
		{
			role:        "neon_superuser",
			parameters:  "the Neon project, through Neon's support",
			logical:     "enable logical replication in the settings of the Neon project",
			replication: "in place of %s, use a role that was created with Neon's console, CLI or API",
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
