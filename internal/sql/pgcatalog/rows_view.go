package pgcatalog

import (
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file has the rows about views. Before it builds a model, dbt reads them to learn which relations exist as what,
// and which relations a DROP … CASCADE will remove.

// The OIDs of pg_class and pg_rewrite, which are the same in every PostgreSQL.
const (
	classRelationOID   = 1259
	rewriteRelationOID = 2618
)

// IsDbt reports whether the client is dbt, which relies on materialized views that behave as in PostgreSQL.
func (session Session) IsDbt() bool {
	if session.Setting == nil {
		return false
	}
	application, _ := session.Setting("application_name")
	return strings.Contains(strings.ToLower(application), "dbt")
}

func (c *Catalog) viewRow(t *class) cells {
	if t.View == nil || t.View.Materialized {
		return nil
	}
	return cells{"schemaname": t.schema, "viewname": t.Name, "viewowner": c.session.User, "definition": t.View.Query()}
}

func (c *Catalog) materializedViewRow(t *class) cells {
	if t.View == nil || !t.View.Materialized {
		return nil
	}
	return cells{
		"schemaname": t.schema, "matviewname": t.Name, "matviewowner": c.session.User, "hasindexes": t.Keyed,
		"ispopulated": true, "definition": t.View.Query(),
	}
}

func (c *Catalog) viewInformation(t *class) cells {
	if t.View == nil || t.View.Materialized {
		return nil
	}
	row := c.tableName(t)
	row["view_definition"] = t.View.Query()
	row["check_option"] = "NONE"
	row["is_updatable"] = "NO"
	row["is_insertable_into"] = "NO"
	return row
}

func viewDefinition(_ *Catalog, t *class, _ []value.Value) (any, error) {
	if t.View == nil {
		return value.Value{}, nil
	}
	return t.View.Query(), nil
}

// hasRule reports whether a class is shown as a view. PostgreSQL stores a view's query as a rule in pg_rewrite, and
// pg_depend links that rule to the view and to each of its inputs.
func (t *class) hasRule() bool { return t.View != nil && t.kind != tableKind }

func ruleRow(t *class) cells {
	if !t.hasRule() {
		return nil
	}
	return cells{
		"oid": t.oid + ruleOffset, "rulename": "_RETURN", "ev_class": t.oid, "ev_type": "1", "ev_enabled": "O",
		"is_instead": true,
	}
}

func dependencyShared(t *class) cells {
	if !t.hasRule() {
		return nil
	}
	return cells{"classid": rewriteRelationOID, "objid": t.oid + ruleOffset, "refclassid": classRelationOID}
}

func (c *Catalog) dependencyRows(t *class) ([]cells, error) {
	const (
		internal = "i"
		normal   = "n"
	)
	classes, err := c.classes()
	rows := []cells{{"refobjid": t.oid, "deptype": internal}}
	for _, name := range t.View.Reads() {
		if input := classes.byName[qualifiedName{syntax.PublicSchema, name}]; input != nil {
			rows = append(rows, cells{"refobjid": input.oid, "deptype": normal})
		}
	}
	return rows, err
}
