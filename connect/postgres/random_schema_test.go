package postgres

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the tables and the operations of TestSmokeRandomMigrations.

// The roles of the columns that a key can have.
const (
	idRole = iota
	tenantRole
)

// partitionSize is the number of IDs in a partition or a plain table.
const partitionSize = 10

type randomSchema struct {
	viaRoot, truncates bool

	plain      [2]randomTable
	root       randomTable
	partitions int
	names      int // the suffix of the last new name
}

type randomTable struct {
	name              string
	columns           [2]string // by role
	key               []int     // roles; never changed in place
	constraint        string
	filler, generated bool // it has such a column
}

func (s *randomSchema) newName(prefix string) string {
	s.names++
	return fmt.Sprint(prefix, s.names)
}

// captured returns the tables by the names of their topics.
func (s *randomSchema) captured() map[string]randomTable {
	tables := map[string]randomTable{s.plain[0].name: s.plain[0], s.plain[1].name: s.plain[1]}
	if s.viaRoot {
		tables[s.root.name] = s.root
		return tables
	}
	for i := range s.partitions {
		tables[fmt.Sprint("p_", i)] = s.root
	}
	return tables
}

const generatedColumnSQL = "twice int GENERATED ALWAYS AS (2 * v) STORED"

func (t randomTable) columnsSQL() string {
	return when(t.filler, "filler text, ") + t.columns[idRole] + " int NOT NULL, " + t.columns[tenantRole] +
		" int NOT NULL, v int" + when(t.generated, ", "+generatedColumnSQL)
}

func (t randomTable) listSQL() string {
	return t.columns[idRole] + ", " + t.columns[tenantRole] + ", v"
}

func (t randomTable) keySQL() string {
	var names []string
	for _, role := range t.key {
		names = append(names, t.columns[role])
	}
	return strings.Join(names, ", ")
}

func (x *trial) createTables() {
	s := &x.schema
	x.sql("CREATE SCHEMA s; CREATE TABLE s.other (id serial PRIMARY KEY)")
	for i := range s.plain {
		t := &s.plain[i]
		*t = randomTable{
			name:      s.newName("t"),
			columns:   [2]string{"id", "tenant"},
			filler:    x.chance(2),
			generated: x.chance(3),
		}
		t.key = x.randomKey()
		x.sql("%s", x.createSQL(t, t.name)+x.insertSQL(*t, t.name, 0))
	}
	s.root = randomTable{name: "p", columns: [2]string{"id", "tenant"}, key: x.randomKey()}
	x.sql("CREATE TABLE s.p (%s, PRIMARY KEY (%s)) PARTITION BY RANGE (id)", s.root.columnsSQL(), s.root.keySQL())
	x.addPartition()
}

func (x *trial) randomKey() []int {
	return pick(x, []int{idRole}, []int{idRole, tenantRole}, []int{tenantRole, idRole})
}

// createSQL creates a table with a partial index that sorts before the index of its key.
func (x *trial) createSQL(t *randomTable, name string) string {
	decoy := x.schema.newName("a")
	return fmt.Sprintf("CREATE TABLE s.%s (%s); CREATE UNIQUE INDEX %s ON s.%[1]s (v) WHERE v < 0; ",
		name, t.columnsSQL(), decoy) +
		x.constraintSQL(t, name)
}

// constraintSQL gives a table its key, with a random kind of index and replica identity.
func (x *trial) constraintSQL(t *randomTable, name string) string {
	t.constraint = x.schema.newName("k")
	kind := "PRIMARY KEY"
	identity := pick(x, "FULL", "DEFAULT")
	if x.chance(3) {
		kind = "UNIQUE"
		identity = pick(x, "FULL", "USING INDEX "+t.constraint)
	}
	return fmt.Sprintf("ALTER TABLE s.%s ADD CONSTRAINT %s %s (%s); ALTER TABLE s.%[1]s REPLICA IDENTITY %[5]s; ",
		name, t.constraint, kind, t.keySQL(), identity)
}

func (x *trial) insertSQL(t randomTable, name string, partition int) string {
	var rows []string
	for range 1 + x.random.IntN(4) {
		id := partition*partitionSize + x.random.IntN(partitionSize)
		rows = append(rows, fmt.Sprintf("(%d, %d, %d)", id, x.random.IntN(3), x.random.IntN(100)))
	}
	return fmt.Sprintf("INSERT INTO s.%s (%s) VALUES %s ON CONFLICT DO NOTHING; ",
		name, t.listSQL(), strings.Join(rows, ", "))
}

func (x *trial) write() {
	s := &x.schema
	t := pick(x, s.plain[0], s.plain[1], s.root)
	partitions := 1
	if t.name == s.root.name {
		partitions = s.partitions
	}
	id := t.columns[idRole]
	switch kind := x.random.IntN(12); {
	case kind < 5:
		x.sql("%s", x.insertSQL(t, t.name, x.random.IntN(partitions)))
	case kind < 7:
		x.sql("UPDATE s.%s SET v = v + 1 WHERE %s %% 2 = %d", t.name, id, x.random.IntN(2))
	case kind < 9: // this changes a key, and may move a row to another partition
		x.sql("UPDATE s.%s SET %s = %d WHERE %[2]s = (SELECT min(%[2]s) FROM s.%[1]s)",
			t.name, id, x.random.IntN(partitions*partitionSize))
	case kind == 9 && s.truncates:
		x.sql("TRUNCATE s.%s", t.name)
	default:
		x.sql("DELETE FROM s.%s WHERE %s %% 4 = %d", t.name, id, x.random.IntN(4))
	}
}

func (x *trial) migrate() {
	s := &x.schema
	t := &s.plain[x.random.IntN(len(s.plain))]
	switch x.random.IntN(12) {
	case 0:
		t = pick(x, t, t, &s.root)
		role := x.random.IntN(len(t.columns))
		prefix, _, _ := strings.Cut(t.columns[role], "_")
		name := s.newName(prefix + "_")
		x.sql("ALTER TABLE s.%s RENAME %s TO %s", t.name, t.columns[role], name)
		t.columns[role] = name
	case 1, 2:
		x.changeKey(t)
	case 3:
		name := s.newName("t")
		x.sql("ALTER TABLE s.%s RENAME TO %s", t.name, name)
		t.name = name
	case 4:
		x.replaceTable(t)
	case 5:
		a := &s.plain[0]
		b := &s.plain[1]
		x.sql("ALTER TABLE s.%s RENAME TO staging; ALTER TABLE s.%s RENAME TO %[1]s; ALTER TABLE s.staging RENAME TO %[2]s",
			a.name, b.name)
		a.name, b.name = b.name, a.name
	case 6:
		x.changeColumns(t)
	case 7:
		x.sql("DROP TABLE s.%s; %s", t.name, x.createSQL(t, t.name)+x.insertSQL(*t, t.name, 0))
	case 8, 9:
		x.emptyPartition()
	default:
		x.addPartition()
	}
}

// emptyPartition takes rows out of the last partition, in ways that the stream of its root does not show.
func (x *trial) emptyPartition() {
	s := &x.schema
	if !s.truncates {
		return
	}
	n := s.partitions - 1
	name := fmt.Sprint("s.p_", n)
	detach := "ALTER TABLE s.p DETACH PARTITION " + name
	switch kind := x.random.IntN(4); {
	case kind == 0:
		x.sql(
			"%s; DELETE FROM %s WHERE v %% 2 = 0; ALTER TABLE s.p ATTACH PARTITION %[2]s FOR VALUES FROM (%d) TO (%d)",
			detach, name, n*partitionSize, (n+1)*partitionSize)
	case kind == 1 || n == 0:
		x.sql("TRUNCATE %s", name)
	case kind == 2:
		x.sql("DROP TABLE %s", name)
		s.partitions--
	default:
		x.sql("%s; ALTER TABLE %s RENAME TO %s", detach, name, s.newName("old"))
		s.partitions--
	}
}

func (x *trial) changeKey(t *randomTable) {
	t.key = x.randomKey()
	if !slices.Contains(t.key, tenantRole) {
		x.sql("DELETE FROM s.%s a USING s.%[1]s b WHERE a.%[2]s = b.%[2]s AND a.%[3]s > b.%[3]s",
			t.name, t.columns[idRole], t.columns[tenantRole])
	}
	drop := fmt.Sprintf("ALTER TABLE s.%s DROP CONSTRAINT %s; ", t.name, t.constraint)
	x.sql("%s", drop+x.constraintSQL(t, t.name))
}

// replaceTable swaps a table for a copy, exact or not, whose first name may be captured too.
func (x *trial) replaceTable(t *randomTable) {
	staging := pick(x, "staging", x.schema.newName("t"))
	rows := pick(x, "FROM s."+t.name, "+ 1 FROM s."+t.name, "FROM s."+t.name+" WHERE v % 5 > 0")
	x.sql("%s INSERT INTO s.%s (%s) SELECT %[3]s %s", x.createSQL(t, staging), staging, t.listSQL(), rows)
	retire := pick(x, "DROP TABLE s."+t.name, "ALTER TABLE s."+t.name+" RENAME TO "+x.schema.newName("old"))
	x.sql("%s; ALTER TABLE s.%s RENAME TO %s", retire, staging, t.name)
}

func (x *trial) changeColumns(t *randomTable) {
	switch {
	case t.filler:
		x.sql("ALTER TABLE s.%s DROP filler", t.name)
		t.filler = false
	case !t.generated:
		x.sql("ALTER TABLE s.%s ADD %s", t.name, generatedColumnSQL)
		t.generated = true
	}
}

// addPartition creates or attaches a partition with rows. If partitions have their own topics, it
// may replace the last one.
func (x *trial) addPartition() {
	s := &x.schema
	if !s.viaRoot && s.partitions > 1 && x.chance(3) {
		s.partitions--
		x.sql("DROP TABLE s.p_%d", s.partitions)
	}
	n := s.partitions
	s.partitions++
	name := fmt.Sprint("p_", n)
	bounds := fmt.Sprintf("FOR VALUES FROM (%d) TO (%d)", n*partitionSize, (n+1)*partitionSize)
	insert := x.insertSQL(s.root, name, n)
	if x.chance(2) {
		x.sql("CREATE TABLE s.%s PARTITION OF s.p %s; %s", name, bounds, insert)
		return
	}
	x.sql("CREATE TABLE s.%s (LIKE s.p INCLUDING ALL); %s ALTER TABLE s.p ATTACH PARTITION s.%[1]s %[3]s",
		name, insert, bounds)
}
