package sink

import (
	"testing"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

func TestCompare(t *testing.T) {
	const (
		pg     = database.Postgres
		my     = database.MySQL
		same   = "fits"
		cannot = "incompatible"
	)
	for _, c := range []struct {
		dialect             database.Dialect
		column, field, want string
	}{
		{pg, "numeric(8,2)", "decimal(8,2)", same},
		{pg, "numeric(8,2)", "decimal(12,4)", "decimal(12,4)"},
		{pg, "numeric(8,2)", "decimal(6,4)", "decimal(10,4)"},
		{pg, "numeric(8,2)", "numeric", "numeric"},
		{pg, "numeric(8,2)", "bigint", "decimal(21,2)"},
		{pg, "numeric(8,2)", "double precision", "numeric"},
		{pg, "numeric(8,2)", "varchar(8)", cannot},
		{pg, "numeric", "varchar(8)", cannot},
		{pg, "numeric", "decimal(12,4)", same},
		{pg, "numeric(8,2)[]", "decimal(9,3)[][]", "decimal(9,3)[]"},
		{pg, "integer[]", "bigint", cannot},
		{pg, "integer", "bigint", "bigint"},
		{pg, "bigint", "smallint", same},
		{pg, "integer", "decimal(9,0)", same},
		{pg, "integer", "decimal(10,0)", "decimal(10,0)"},
		{pg, "integer", "real", "double precision"},
		{pg, "integer", "text", "text"},
		{pg, "real", "double precision", "double precision"},
		{pg, "double precision", "real", same},
		{pg, "double precision", "numeric", cannot},
		{pg, "character varying(5)", "varchar(9)", "varchar(9)"},
		{pg, "character varying(5)", "char(9)", "varchar(9)"},
		{pg, "character(5)", "varchar(3)", "varchar(5)"},
		{pg, "character(5)", "char(5)", same},
		{pg, "text", "varchar(9)", same},
		{pg, "timestamp(3) without time zone", "timestamp", "timestamp"},
		{pg, "timestamp without time zone", "timestamp(6)", same},
		{pg, "timestamp(3) with time zone", "timestamptz(6)", "timestamptz(6)"},
		{pg, "timestamp(3) without time zone", "timestamptz(6)", cannot},
		{pg, "time(1) with time zone", "timetz(2)", "timetz(2)"},
		{pg, "date", "timestamp(6)", "timestamp(6)"},
		{pg, "bit(3)", "bit(4)", cannot},
		{pg, "bit varying(3)", "varbit", "varbit"},
		{pg, "uuid", "uuid", same},
		{pg, "uuid", "", cannot},
		{my, "int(11)", "int", same},
		{my, "mediumint", "int", "int"},
		{my, "bigint", "bigint unsigned", "decimal(20,0)"},
		{my, "bigint(20) unsigned", "int", "decimal(20,0)"},
		{my, "bigint", "double", cannot},
		{my, "decimal(65,2)", "decimal(65,4)", "decimal(65,4)"},
		{my, "decimal(65,4)", "decimal(65,2)", same},
		{my, "decimal(60,0)", "decimal(40,30)", cannot},
		{my, "datetime", "datetime(3)", "datetime(3)"},
		{my, "text", "longtext", "longtext"},
		{my, "varbinary(1024)", "tinyblob", same},
		{my, "blob", "longblob", "longblob"},
		{my, "bit(3)", "bit(4)", "bit(4)"},
		{my, "enum('a,b','c''d')", "enum('e','a,b')", "enum('a,b','c''d','e')"},
		{my, "set('a','b')", "set('b')", same},
		{my, "enum('a')", "enum('A')", "longtext"},
		{my, "enum('?')", "enum('😀')", same},
		{my, "enum('?')", "enum('😀','b')", "longtext"},
		{my, "enum('abc')", "varchar(2)", cannot},
		{my, "enum('abc')", "varchar(3)", "varchar(3)"},
		{database.SQLite, "", "REAL", same},
	} {
		v, wider := compare(c.dialect, c.column, c.field, false)
		if got := map[typeFit]string{fits: same, widens: wider, incompatible: cannot}[v]; got != c.want {
			t.Errorf("a column %s for %s: got %s, want %s", c.column, c.field, got, c.want)
		}
		if v != widens {
			continue
		}
		// Otherwise records of two schemas would alter the column in turns.
		for _, field := range []string{c.column, c.field} {
			if again, other := compare(c.dialect, wider, field, false); again == widens {
				t.Errorf("%s became %s, and then %s for %s", c.column, wider, other, field)
			}
		}
	}
	if v, _ := compare(my, "int", "varchar(255)", true); v != incompatible {
		t.Errorf("a numeric key becomes text")
	}
}
