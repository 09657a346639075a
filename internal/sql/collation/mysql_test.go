package collation_test

import (
	"bytes"
	"database/sql"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/collation"
	"ottla.dev/ottla/internal/test/testbed"
)

// latin1Texts returns texts that every tested character set can hold.
func latin1Texts() []string {
	texts := []string{"", "a ", "a b", "ab", "a-b", "ae", "ss", "Müller", "Mueller", "muller", "a@x.org", "a.b@x.org"}
	return append(texts, strings.Split(
		"!\"#$%&'()*+,-./019:;<=>?@[\\]^_`{|}~ABOYZabdlhoyzÀÁÂÃÄÅÆÇÈÉÍÐÑÓÖØÚÜÝÞßàáäåæçéëïðñöøüýþÿ", "")...)
}

func TestKeysAgreeWithMySQL(t *testing.T) {
	testbed.Require(t)
	for product, start := range map[string]func(testing.TB, ...string) *testbed.MySQL{
		"MySQL": testbed.StartMySQL, "MariaDB": testbed.StartMariaDB,
	} {
		t.Run(product, func(t *testing.T) {
			server := start(t)
			server.Exec("", "CREATE DATABASE d", "CREATE TABLE d.t (s varchar(20) CHARACTER SET utf8mb4)")
			db, err := sql.Open("mysql", server.DSN("d"))
			must(t, err)
			defer db.Close()
			insert := func(texts []string) {
				for _, text := range texts {
					_, err := db.Exec("INSERT INTO t VALUES (?)", text)
					must(t, err)
				}
			}
			insert(latin1Texts())
			compareRanks(t, db, "latin1_swedish_ci")
			insert(strings.Fields("ł Ł đ ħ č ş ğ œ α Ά σ ς Σ е ё Е и й я 中 文"))
			compareRanks(t, db, "utf8mb4_general_ci")
			compareRanks(t, db, "utf8mb4_bin")
			defaults := map[string]string{"MySQL": "utf8mb4_0900_ai_ci", "MariaDB": "utf8mb4_uca1400_ai_ci"}
			compareRanks(t, db, defaults[product])
			compareRanks(t, db, "utf8mb4_unicode_520_ci")
			compareRanks(t, db, "utf8mb4_unicode_ci")
		})
	}
}

// compareRanks checks the keys of each two texts that are neighbors in the order of a collation.
func compareRanks(t *testing.T, db *sql.DB, name string) {
	charset, _, _ := strings.Cut(name, "_")
	order := "CONVERT(s USING " + charset + ") COLLATE " + name
	rows, err := db.Query("SELECT s, dense_rank() OVER (ORDER BY " + order + ") FROM t ORDER BY 2")
	must(t, err)
	defer rows.Close()
	c := collation.New("the collation " + name)
	var previous, text string
	previousRank := 1
	for rows.Next() {
		var rank int
		must(t, rows.Scan(&text, &rank))
		if got := bytes.Compare(c.AppendKey(nil, text), c.AppendKey(nil, previous)); got != rank-previousRank {
			t.Errorf("%s: %q compares with %q as %d, want %d", name, text, previous, got, rank-previousRank)
		}
		previous = text
		previousRank = rank
	}
	must(t, rows.Err())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
