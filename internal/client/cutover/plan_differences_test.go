package cutover

import (
	"slices"
	"testing"
)

// with returns the database of shop with another column in orders.
func with(product Product, column Column, indexes ...Index) *Catalog {
	c := shop(product, 1)
	column.Name = "c"
	c.Tables[0].Columns = append(c.Tables[0].Columns, &column)
	c.Tables[0].Indexes = indexes
	return c
}

// outcome returns all that a plan does, offers or lists.
func outcome(source, target *Catalog) []string {
	plan := planOf(source, target, nil)
	return slices.Concat(statements(plan.Required), statements(plan.Offered), plan.NotCopied, plan.Problems)
}

func TestADefaultOfTheSinkFollowsTheSource(t *testing.T) {
	constant := func(family Family, value string) Column {
		return Column{Family: family, Default: "'" + value + "'", Constant: value, IsManaged: true}
	}
	for name, c := range map[string]struct {
		from, to Column
		want     []string
	}{
		"changed":          {constant(Text, "it's"), constant(Text, "old"), []string{`SET DEFAULT 'it''s'`}},
		"dropped":          {Column{Family: Text}, constant(Text, "old"), []string{"DROP DEFAULT"}},
		"an equal number":  {constant(Decimal, "1.5"), constant(Decimal, "1.50"), nil},
		"an equal time":    {constant("datetime", "10:00:00.000"), constant("timestamptz", "10:00:00+00"), nil},
		"not translatable": {constant("time", "24:00:00"), constant("interval", "1 day"), []string{"which is '1 day'"}},
	} {
		t.Run(name, func(t *testing.T) {
			expectLines(t, outcome(with(MariaDB, c.from), with(Postgres, c.to)), c.want...)
		})
	}
}

func TestATypeIsOnlyWidened(t *testing.T) {
	for _, c := range []struct {
		source, target Product
		family         Family
		from, to       string
		want           []string
	}{
		{Postgres, Postgres, Text, "text", "character varying(5)", []string{`"c" TYPE text`}},
		{Postgres, Postgres, Integer, "integer", "bigint", []string{"integer, which is bigint in the target"}},
		{Postgres, Postgres, Decimal, "numeric(6,4)", "numeric(6,2)", []string{"cannot store all"}},
		{MySQL, MySQL, Integer, "int(11)", "int", nil},
		{MySQL, MySQL, Integer, "bigint", "int unsigned", []string{"MODIFY `c` bigint"}},
		{MySQL, Postgres, Integer, "int unsigned", "integer", nil},
		{MySQL, Postgres, Text, "varchar(50)", "character varying(5)", []string{"cannot store all"}},
	} {
		expectLines(t, outcome(with(c.source, Column{Type: c.from, Family: c.family}),
			with(c.target, Column{Type: c.to, Family: c.family})), c.want...)
	}
}

func TestChecksAreComparedByTheirMeaning(t *testing.T) {
	check := func(product Product, definition string) *Catalog {
		return with(product, Column{}, Index{Name: "k", Kind: Check, IsConstraint: true, Definition: definition})
	}
	for before, restored := range map[string]string{
		"CHECK (((s)::text = ANY ((ARRAY['a'::character varying, 'b'::character varying])::text[])))": "CHECK " +
			"(((s)::text = ANY (ARRAY[('a'::character varying)::text, ('b'::character varying)::text])))",
		"CHECK ((((n >= 1) AND (n <= 2)) AND b))": "CHECK (((n >= 1) AND (n <= 2) AND b))",
	} {
		expectLines(t, outcome(check(Postgres, before), check(Postgres, restored)))
	}
	for from, to := range map[string]string{
		"CHECK ((n < 100))":        "CHECK ((n < 10))",
		"CHECK ((s <> 'A'::text))": "CHECK ((s <> 'a'::text))",
		"CHECK (((a OR b) AND c))": "CHECK ((a OR (b AND c)))",
	} {
		expectLines(t, outcome(check(Postgres, from), check(Postgres, to)), `DROP CONSTRAINT "k"`, from)
	}
	expectLines(t, outcome(check(MariaDB, "CHECK (`n` < 10)"), check(Postgres, "CHECK ((n < 10))")))
	expectLines(t, outcome(check(MariaDB, "CHECK (`n` < 100)"), check(Postgres, "CHECK ((n < 10))")),
		"the removal of constraint k", "< 100")
	expectLines(t, outcome(with(MariaDB, Column{Attributes: " CHECK (`c` > 0)"}), with(Postgres, Column{})), "`c` > 0")
}

func TestAUniqueIndexThatTheSourceHasRelaxedIsReplaced(t *testing.T) {
	plain := Index{Name: "k", Kind: PlainIndex, Columns: []string{"c"}, Keyword: "KEY", Definition: "(`c`)"}
	unique := plain
	unique.Kind = Unique
	unique.Keyword = "UNIQUE KEY"
	source := with(MySQL, Column{}, plain)
	expectLines(t, outcome(source, with(MySQL, Column{}, unique)), "DROP KEY `k`, ADD KEY `k` (`c`)")
	expectLines(t, outcome(source, with(Postgres, Column{}, unique)), "the removal of unique index k")
}

func TestAForeignKeyToAFormerTablePreventsTheCutover(t *testing.T) {
	former := Name{"public", "sales"}
	key := Index{Name: "k", Kind: ForeignKey, Columns: []string{"c"}, IsConstraint: true, Parent: orders}
	key.Definition = "FOREIGN KEY (c)"
	stale := key
	stale.Parent = former
	target := with(Postgres, Column{}, stale)
	target.Tables = append(target.Tables, &Table{Name: former})

	in := Input{Source: with(Postgres, Column{}, key), Target: target, Copies: []Copy{{orders, orders}}}
	plan := NewPlan(in)
	expectLines(t, statements(plan.Offered), `DROP CONSTRAINT "k"`, `REFERENCES "public"."orders"`)
	expectLines(t, slices.Concat(plan.NotCopied, plan.Problems), "the removal of table public.sales")

	in.IsDeclined = true
	expectLines(t, NewPlan(in).Problems, "add --complete-schema")
	in.Source = with(MariaDB, Column{}, key)
	expectLines(t, NewPlan(in).Problems, `run: ALTER TABLE "public"."orders" DROP CONSTRAINT "k"; ALTER TABLE`)
}

func TestAMissingColumnGetsNoValues(t *testing.T) {
	source := with(Postgres, Column{Type: "text", Default: "'x'", Constant: "x"})
	expectLines(t, outcome(source, shop(Postgres, 1)), `ADD COLUMN "c" text`, `SET DEFAULT 'x'`)
	expectLines(t, outcome(source, shop(MySQL, 1)), "add it in the target")
}
