package postgres

import (
	"fmt"
	"slices"
	"strings"
)

// With ottla.skip.unfit.tables, the connector skips the tables that it cannot capture correctly. This file decides
// whether a table is unfit, and builds the reason for the status, such as "it has no primary key, and it is unlogged;
// add one, and then run: ALTER TABLE t SET LOGGED;". The reason covers all causes at once, so that the user does not
// fix one cause only to be shown the next. The file does no I/O.

// maxNamedPartitions is the most ALTER TABLE statements that a remedy lists for a table and its partitions. Beyond that
// the remedy is a loop, because the status truncates long texts.
const maxNamedPartitions = 3

// defects collects the reasons why a table cannot be captured, and their fixes.
type defects struct {
	causes     []string
	steps      []string // instructions in words, for fixes in which the user must choose
	statements []string
}

// add notes a cause, unless its statement is empty.
func (d *defects) add(cause, statement string) {
	if statement != "" {
		d.causes = append(d.causes, cause)
		d.statements = append(d.statements, statement)
	}
}

func (d *defects) addStep(cause, step string) {
	d.causes = append(d.causes, cause)
	d.steps = append(d.steps, step)
}

// reason returns the causes with their remedy, or "".
func (d *defects) reason() string {
	remedy := slices.Clone(d.steps)
	if d.statements != nil {
		remedy = append(remedy, "run: "+strings.Join(d.statements, " "))
	}
	return when(d.causes != nil, strings.Join(d.causes, ", and ")+"; "+strings.Join(remedy, ", and then "))
}

// family returns a table, followed by its partitions that hold rows.
func (p *publication) family(t tableInfo) []tableInfo {
	if !t.partitioned {
		return []tableInfo{t}
	}
	return append([]tableInfo{t}, p.descendants[t.oid]...)
}

// alterFamily returns the statements that apply a clause of ALTER TABLE to the matching members of a table's family.
// PostgreSQL passes neither a replica identity nor SET LOGGED on to partitions.
func (p *publication) alterFamily(t tableInfo, clause string, match func(tableInfo) bool) string {
	var statements []string
	for _, member := range p.family(t) {
		if match(member) {
			statements = append(statements, "ALTER TABLE "+quoteTable(member.id)+" "+clause+";")
		}
	}
	if len(statements) <= maxNamedPartitions {
		return strings.Join(statements, " ")
	}
	// Refer to the table by OID, because a name that contains $$ would end the block.
	return fmt.Sprintf("DO $$DECLARE t regclass; BEGIN FOR t IN SELECT relid FROM pg_partition_tree(%d)%s "+
		"LOOP EXECUTE format('ALTER TABLE %%s %s', t); END LOOP; END$$;",
		t.oid, when(!match(t), " WHERE isleaf"), clause)
}

// fullIdentitySQL returns the statements with which PostgreSQL sends the whole old rows of a table. A partition's
// replica identity decides what is logged, and the root's how the stream describes that, so both need it.
func (p *publication) fullIdentitySQL(t tableInfo) string {
	return p.alterFamily(t, "REPLICA IDENTITY FULL", func(member tableInfo) bool { return member.identity != "f" })
}

// uniqueKey returns the key columns of a table's records, or nil if some rows would have no key.
func (r *review) uniqueKey(t tableInfo) []string {
	definition := r.server.definitions[t.oid]
	key := r.recordKey(t.id, definition)
	if key.Sparse && repairKey(definition) == nil {
		return nil
	}
	return key.Names
}

// sendsOldKey reports whether the replica identity of a table has these columns, once
// replica.identity.autoset.values is applied.
func (r *review) sendsOldKey(t tableInfo, key []string) bool {
	if rule, changes := r.newIdentity(t); changes {
		return rule.code != "n"
	}
	isMissing := func(column string) bool { return !slices.Contains(t.identityColumns, column) }
	return t.identity == "f" || !slices.ContainsFunc(key, isMissing)
}

// rootRemedy returns the statement that a partitioned table needs besides the remedies of its partitions, or "".
// Without it the application's writes work, but the stream does not show the key of a deleted row.
func (r *review) rootRemedy(p *publication, t tableInfo) string {
	isRoot := t.partitioned && p.viaRoot && r.captures(t.id) && !r.isUnderCapturedRoot(p, t)
	needsFull := isRoot && !r.sendsOldKey(t, r.uniqueKey(t))
	return when(needsFull, "ALTER TABLE "+quoteTable(t.id)+" REPLICA IDENTITY FULL;")
}

// unfitness returns why a table cannot be captured, with the remedy, or "".
func (r *review) unfitness(p *publication, t tableInfo) string {
	var d defects
	r.checkKeyColumns(&d, t)
	if r.streams() {
		r.checkIdentity(&d, p, t)
		d.add("it is unlogged", p.alterFamily(t, "SET LOGGED", func(member tableInfo) bool { return member.unlogged }))
	}
	// Check the rights only before a table is first captured. Streaming needs no SELECT right, so a table continues if
	// the right is revoked later.
	if r.mirrors(t.id) && !r.isTracked(t.oid) {
		d.add("the role may not read it", when(!t.readable || !t.allReadable, r.grantSelectSQL(t)))
		d.add("row-level security may hide its rows", when(t.rowSecurity, "ALTER ROLE "+r.user+" BYPASSRLS;"))
	}
	if r.streams() && !p.covers(t) {
		r.checkPublishable(&d, p, t)
	}
	return d.reason()
}

func (r *review) grantSelectSQL(t tableInfo) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT ON %s TO %[2]s;",
		quote(t.id.Namespace), r.user, quoteTable(t.id))
}

func (r *review) checkKeyColumns(d *defects, t tableInfo) {
	key := r.uniqueKey(t)
	if key == nil {
		d.addStep("it has no primary key", "add one"+when(t.partitioned, " that includes the partition key"))
	}
	definition := r.server.definitions[t.oid]
	for _, name := range key {
		a := definition.columns[definition.column(name)]
		isUnsent := a.generated == generatedVirtual || a.generated == generatedStored && !r.sendsStored(t)
		switch {
		case isUnsent && r.streams():
			d.addStep("PostgreSQL does not send its generated key column "+name, "give it another primary key")
		case r.server.unknownKeyTypes[a.typ]:
			d.addStep("the type of its key column "+name+" is not supported", "set "+unknownsAsTextProperty+"=true")
		}
	}
}

func (r *review) checkIdentity(d *defects, p *publication, t tableInfo) {
	const cause = "it has no replica identity with its key"
	key := r.uniqueKey(t)
	if key == nil { // the primary key that the user adds becomes the default identity
		ignoresKey := func(member tableInfo) bool { return member.identity == "n" || member.identity == "i" }
		d.add(cause, p.alterFamily(t, "REPLICA IDENTITY DEFAULT", ignoresKey))
		return
	}
	remedies, complete := r.remedies(p, t)
	lacksKey := func(member tableInfo) bool { return !r.sendsOldKey(member, key) }
	fullBreaksWrites := func(member tableInfo) bool {
		return r.obstacleOf(member, true, member.generated) != noObstacle
	}
	// Prefer REPLICA IDENTITY FULL, unless a generated column would then make PostgreSQL reject updates.
	switch family := p.family(t); {
	case remedies == "" && !slices.ContainsFunc(family, lacksKey):
	case !slices.ContainsFunc(family, fullBreaksWrites) && p.fullIdentitySQL(t) != "":
		caution := when(t.partitioned, " (without a primary key, each later partition needs this remedy too)")
		d.add(cause+caution, p.fullIdentitySQL(t))
	case remedies != "" && complete:
		d.add(cause, remedies)
	default:
		d.addStep(cause, "give it a primary key that is not deferrable, and REPLICA IDENTITY DEFAULT")
	}
}

// checkPublishable checks that the connector can add a table to the publication.
func (r *review) checkPublishable(d *defects, p *publication, t tableInfo) {
	srv := &r.server
	add := "ALTER PUBLICATION " + quote(r.publication) + " ADD TABLE " + publishedName(t) + ";"
	switch {
	case srv.excepted[t.oid] != 0:
		d.addStep("the publication lacks it", r.removeExceptStep(p.tables[srv.excepted[t.oid]]))
	case srv.allTables:
	case !srv.publication && (!srv.creates || r.cfg.String(autocreateProperty) == "disabled"):
	// Validation prints the statement with which a superuser creates the publication. It must name this table.
	case srv.publication && !r.altersPublication():
		d.add("the publication lacks it", add)
	case t.owned:
	case t.owner == "": // the membership in a superuser's role would give the connector all rights
		d.add("only a superuser may publish it", add)
	default:
		d.add("only its owner may publish it", "GRANT "+quote(t.owner)+" TO "+r.user+";")
	}
}

// altersPublication reports whether the connector should and may change the tables of the existing publication.
func (r *review) altersPublication() bool {
	return r.managesTables(&r.server) && r.server.ownsPublication && !r.server.standby
}
