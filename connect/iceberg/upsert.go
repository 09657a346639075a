package iceberg

import (
	"errors"

	"ottla.dev/ottla/connect"
)

const (
	upsertProperty   = "iceberg.tables.upsert-mode-enabled"
	cdcFieldProperty = "iceberg.tables.cdc-field"
)

const noUpserts = "the sink only appends rows"

func upsertProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{Name: upsertProperty, Type: connect.PropertyBoolean, Default: "false", Unsupported: noUpserts},
		{Name: cdcFieldProperty, Unsupported: noUpserts},
	}
}

func isUpsert(cfg connect.Config) bool {
	return cfg.Bool(upsertProperty) || cfg.String(cdcFieldProperty) != ""
}

func newUpserter(*table) (mode, error) { return nil, errors.New(noUpserts) }
