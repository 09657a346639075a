package pgcatalog

import (
	"cmp"

	"ottla.dev/ottla/internal/data/value"
)

// catalogContents returns the rows of a relation in pg_catalog. Those that it does not name are empty.
func (c *Catalog) catalogContents(name string) contents {
	switch name {
	case "pg_class":
		return contents{shared: classRow}
	case "pg_tables":
		return contents{shared: c.tableRow}
	case "pg_views":
		return contents{shared: c.viewRow}
	case "pg_matviews":
		return contents{shared: c.materializedViewRow}
	case "pg_rewrite":
		return contents{shared: ruleRow}
	case "pg_depend":
		return contents{shared: dependencyShared, each: c.dependencyRows}
	case "pg_stat_user_tables", "pg_stat_all_tables", "pg_statio_user_tables":
		return contents{shared: statisticsRow}
	case "pg_attribute":
		return contents{shared: attributeShared, each: c.attributeRows, cost: DescribesTables}
	case "pg_index":
		return keyContents(indexShared, c.indexRows)
	case "pg_indexes":
		return keyContents(indexListShared, c.indexListRows)
	case "pg_constraint":
		return keyContents(constraintShared, constraintRows)
	case "pg_type":
		return contents{fixed: c.typeRows}
	case "pg_proc":
		return contents{fixed: c.procedureRows}
	case "pg_settings":
		return contents{fixed: c.settingRows}
	case "pg_get_keywords":
		return contents{fixed: keywordRows}
	}
	return contents{fixed: func() []cells { return c.constantRows(name) }}
}

// keyContents returns a relation that describes primary keys. It has no rows about the other tables.
func keyContents(shared func(*class) cells, rows func(t *class, key []Column, numbers []int64) []cells) contents {
	return contents{
		cost: DescribesKeyed,
		shared: func(t *class) cells {
			if !t.Keyed {
				return nil
			}
			return shared(t)
		},
		each: func(t *class) ([]cells, error) {
			key, numbers, err := t.key()
			if len(key) == 0 {
				return nil, err
			}
			return rows(t, key, numbers), err
		},
	}
}

func (c *Catalog) constantRows(relation string) (rows []cells) {
	const noLimit = -1
	switch relation {
	case "pg_namespace":
		for _, schema := range c.schemas() {
			rows = append(rows, cells{"oid": schema.oid, "nspname": schema.name, "nspowner": userOID})
		}
	case "pg_collation":
		for _, collation := range collations() {
			rows = append(rows, cells{
				"oid": collation.oid, "collname": collation.name, "collnamespace": catalogSchemaOID,
				"collowner": userOID, "collprovider": "c", "collisdeterministic": true, "collencoding": -1,
			})
		}
	case "pg_database":
		return []cells{{
			"oid": databaseOID, "datname": c.session.Database, "datdba": userOID, "encoding": utf8Encoding,
			"datlocprovider": "c", "datallowconn": true, "datconnlimit": noLimit, "dattablespace": defaultSpaceOID,
			"datcollate": "C", "datctype": "C",
		}}
	case "pg_roles", "pg_authid":
		return []cells{{
			"oid": userOID, "rolname": c.session.User, "rolsuper": false, "rolinherit": true, "rolcreaterole": false,
			"rolcreatedb": false, "rolcanlogin": true, "rolreplication": false, "rolconnlimit": noLimit,
			"rolbypassrls": false,
		}}
	case "pg_user":
		return []cells{{
			"usename": c.session.User, "usesysid": userOID, "usecreatedb": false, "usesuper": false,
			"userepl": false, "usebypassrls": false,
		}}
	case "pg_am":
		return []cells{
			{"oid": heapOID, "amname": "heap", "amtype": "t"},
			{"oid": btreeOID, "amname": "btree", "amtype": "i"},
		}
	case "pg_tablespace":
		return []cells{{"oid": defaultSpaceOID, "spcname": "pg_default", "spcowner": userOID}}
	case "pg_language":
		return []cells{{"oid": internalLanguage, "lanname": "internal", "lanowner": userOID}}
	}
	return rows
}

func classRow(t *class) cells {
	const notAnalyzed = -1
	row := cells{
		"oid":            t.oid,
		"relname":        t.Name,
		"relnamespace":   cmp.Or(t.schemaOID, oidNamed(builtinSchemas(), t.schema)),
		"relowner":       userOID,
		"reltuples":      value.Real(notAnalyzed),
		"relhasindex":    t.Keyed,
		"relpersistence": "p",
		"relkind":        t.kind,
		"relnatts":       nil, // counting the columns would read every topic
		"relispopulated": true,
		"relreplident":   "n",
	}
	switch t.kind {
	case tableKind:
		row["relam"] = heapOID
		row["relreplident"] = "d"
	case indexKind:
		row["relam"] = btreeOID
	}
	return row
}

func (c *Catalog) tableRow(t *class) cells {
	if t.kind != tableKind {
		return nil
	}
	return cells{
		"schemaname": t.schema, "tablename": t.Name, "tableowner": c.session.User, "hasindexes": t.Keyed,
		"hasrules": false, "hastriggers": false, "rowsecurity": false,
	}
}

// statisticsRow leaves all counters NULL, because Ottla does not have them.
func statisticsRow(t *class) cells {
	if t.kind != tableKind || t.schemaOID == 0 {
		return nil
	}
	return cells{"relid": t.oid, "schemaname": t.schema, "relname": t.Name}
}

func attributeShared(t *class) cells { return cells{"attrelid": t.oid} }

func (c *Catalog) attributeRows(t *class) (rows []cells, _ error) {
	d, err := t.Describe()
	for i, column := range d.Columns {
		typ := c.typeOf(column)
		row := cells{
			"attname":       column.Name,
			"atttypid":      typ.oid,
			"attstattarget": -1,
			"attlen":        typ.length,
			"attnum":        i + 1,
			"attcacheoff":   -1,
			"atttypmod":     int64(Modifier(column.Type)),
			"attbyval":      typ.byValue,
			"attalign":      typ.alignment,
			"attstorage":    typ.storage,
			"attnotnull":    column.NotNull,
			"attislocal":    true,
			"attcollation":  typ.collation,
		}
		if typ.isArray() {
			row["attndims"] = 1
		}
		rows = append(rows, row)
	}
	return rows, err
}

func (c *Catalog) typeOf(column Column) builtinType { return c.typeWithOID(int64(OID(column.Type))) }

func indexShared(t *class) cells {
	return cells{
		"indexrelid": t.oid + indexOffset, "indrelid": t.oid, "indisunique": true, "indisprimary": true,
		"indimmediate": true, "indisvalid": true, "indisready": true, "indislive": true,
	}
}

func (c *Catalog) indexRows(_ *class, key []Column, numbers []int64) []cells {
	zeros := make([]int64, len(key))
	var keyCollations []int64
	for _, column := range key {
		keyCollations = append(keyCollations, c.typeOf(column).collation)
	}
	return []cells{{
		"indnatts": len(key), "indnkeyatts": len(key), "indkey": numbers, "indcollation": keyCollations,
		"indclass": zeros, "indoption": zeros,
	}}
}

func indexListShared(t *class) cells {
	return cells{"schemaname": t.schema, "tablename": t.Name, "indexname": t.keyName()}
}

func (c *Catalog) indexListRows(t *class, key []Column, _ []int64) []cells {
	return []cells{{"indexdef": c.indexDefinition(t, key, true)}}
}

func constraintShared(t *class) cells {
	return cells{
		"oid": t.oid + constraintOffset, "conname": t.keyName(), "connamespace": t.schemaOID, "contype": "p",
		"convalidated": true, "conrelid": t.oid, "conindid": t.oid + indexOffset, "confrelid": 0,
		"confupdtype": " ", "confdeltype": " ", "confmatchtype": " ", "conislocal": true, "connoinherit": true,
	}
}

func constraintRows(_ *class, _ []Column, numbers []int64) []cells {
	return []cells{{"conkey": numbers}}
}

func (c *Catalog) typeRows() (rows []cells) {
	for _, t := range c.types() {
		rows = append(rows, cells{
			"oid":            t.oid,
			"typname":        t.name,
			"typnamespace":   catalogSchemaOID,
			"typowner":       userOID,
			"typlen":         t.length,
			"typbyval":       t.byValue,
			"typtype":        t.kind,
			"typcategory":    t.category,
			"typispreferred": t.preferred,
			"typisdefined":   true,
			"typdelim":       t.delimiter,
			"typelem":        t.element,
			"typarray":       t.array,
			"typinput":       t.input,
			"typreceive":     t.receive,
			"typalign":       t.alignment,
			"typstorage":     t.storage,
			"typtypmod":      -1,
			"typcollation":   t.collation,
		})
	}
	return rows
}

func (c *Catalog) procedureRows() (rows []cells) {
	for _, p := range c.procedures() {
		rows = append(rows, cells{
			"oid": p.oid, "proname": p.name, "pronamespace": catalogSchemaOID, "proowner": userOID,
			"prolang": internalLanguage, "prokind": "f", "provolatile": "i", "proparallel": "s",
			"prorettype": p.result, "prosrc": p.name,
		})
	}
	return rows
}

func keywordRows() (rows []cells) {
	for _, word := range readKeywords() {
		rows = append(rows, cells{"word": word, "catcode": "R", "catdesc": "reserved"})
	}
	return rows
}
