package pgcatalog

import (
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

type setting struct{ name, fallback string }

// settings returns the rows of pg_settings, with their values for a session that has no such parameter.
func settings() []setting {
	return []setting{
		{"application_name", ""},
		{"client_encoding", "UTF8"},
		{"DateStyle", "ISO, MDY"},
		{"default_table_access_method", "heap"},
		{"default_transaction_isolation", "read committed"},
		{"integer_datetimes", "on"},
		{"IntervalStyle", "postgres"},
		{"max_identifier_length", "63"},
		{"max_index_keys", "32"},
		{"search_path", `"$user", public`},
		{"server_encoding", "UTF8"},
		{"server_version", "15.0"},
		{"server_version_num", "150000"},
		{"standard_conforming_strings", "on"},
		{"statement_timeout", "0"},
		{"TimeZone", "UTC"},
		{"transaction_isolation", "read committed"},
	}
}

func (c *Catalog) setting(name string) (string, bool) {
	if c.session.Setting != nil {
		if current, ok := c.session.Setting(name); ok {
			return current, true
		}
	}
	for _, s := range settings() {
		if strings.EqualFold(s.name, name) {
			return s.fallback, true
		}
	}
	return "", false
}

func (c *Catalog) settingRows() (rows []cells) {
	for _, s := range settings() {
		current, _ := c.setting(s.name)
		rows = append(rows, cells{
			"name": s.name, "setting": current, "context": "user", "vartype": "string", "source": "default",
			"boot_val": s.fallback, "reset_val": s.fallback, "pending_restart": false,
		})
	}
	return rows
}

// currentSetting takes a name, and optionally whether an unknown one gives NULL.
func (c *Catalog) currentSetting(a []value.Value) (any, error) {
	if current, ok := c.setting(a[0].S); ok {
		return current, nil
	}
	if len(a) > 1 && a[1].IsTrue() {
		return value.Value{}, nil
	}
	return nil, sqlstate.Errorf(sqlstate.UndefinedObject, "unrecognized configuration parameter %.60q", a[0].S)
}

// setConfig takes a name, a value, and whether the change ends with the transaction.
func (c *Catalog) setConfig(a []value.Value) (any, error) {
	if c.session.SetSetting == nil {
		return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"set_config is not supported here; only a PostgreSQL connection has parameters")
	}
	if a[2].IsTrue() {
		return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported,
			"set_config for one transaction is not supported; use SET LOCAL")
	}
	if err := c.session.SetSetting(strings.Clone(a[0].S), strings.Clone(a[1].S)); err != nil {
		return nil, err
	}
	return c.currentSetting(a[:1])
}

func (c *Catalog) version([]value.Value) (any, error) {
	version, _ := c.setting("server_version")
	number, _, _ := strings.Cut(version, " ")
	return "PostgreSQL " + number + " (Ottla)", nil
}

func (c *Catalog) exportSnapshot([]value.Value) (any, error) {
	if c.session.ExportSnapshot == nil {
		return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported, "pg_export_snapshot needs a PostgreSQL connection")
	}
	return c.session.ExportSnapshot(), nil
}
