package mysql

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/ottlatest"
)

func TestEveryCharacter(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		s := start("--max-allowed-packet=64M")
		d := newDatabase(t, s, ottlatest.NewCluster(t).Bootstrap()[0], "charsets", nil)
		db := must(sql.Open("mysql", s.DSN(d.name)))
		defer db.Close()
		db.SetMaxOpenConns(1)
		must(db.Exec("SET sql_mode = '', group_concat_max_len = 50000000"))
		fillCandidates(db)
		d.exec("CREATE TABLE first (id int PRIMARY KEY); INSERT INTO first VALUES (1)")
		d.config["table.include.list"] = "charsets.first,charsets.in_.*"
		source := d.start()
		source.Next()
		charsets := column(db, "SELECT character_set_name FROM information_schema.character_sets ORDER BY 1")
		characters := 0
		for _, charset := range slices.DeleteFunc(charsets, func(name string) bool { return name == "binary" }) {
			// The first row has every valid sequence of bytes, and the second every character of Unicode.
			must(db.Exec(fmt.Sprintf(`CREATE TABLE in_%[1]s (id int PRIMARY KEY, v longtext CHARSET %[1]s);
				INSERT INTO in_%[1]s SELECT 1, CONVERT(GROUP_CONCAT(b SEPARATOR '') USING %[1]s) FROM candidates
					WHERE LENGTH(b) <= (SELECT maxlen FROM information_schema.character_sets WHERE character_set_name = '%[1]s')
					AND HEX(CONVERT(b USING %[1]s)) = HEX(b) AND CHAR_LENGTH(CONVERT(CONVERT(b USING %[1]s) USING utf32)) = 1;
				INSERT INTO in_%[1]s SELECT 2, CONVERT(v USING %[1]s) FROM unicode`, charset)))
			for _, stored := range column(db, "SELECT v FROM in_"+charset+" ORDER BY id") {
				got, _ := source.Next().Value.(*connect.Struct).Get("after").(*connect.Struct).Get("v").(string)
				want := []rune(decodeUTF8([]byte(stored))) // as a snapshot has it
				if len(want) < utf8.RuneSelf {
					t.Errorf("%s: the server stored only %d characters", charset, len(want))
				}
				characters += len(want)
				compareRunes(t, charset, []rune(got), want)
			}
		}
		t.Logf("compared %d characters in %d character sets", characters, len(charsets)-1)
	})
}

// fillCandidates creates a table with the sequences of bytes that can be characters, and one with all of Unicode.
func fillCandidates(db *sql.DB) {
	var all strings.Builder
	for r := range rune(utf8.MaxRune + 1) {
		if utf8.ValidRune(r) {
			all.WriteRune(r)
		}
	}
	must(db.Exec(
		"CREATE TABLE unicode (v longtext CHARSET utf8mb4); CREATE TABLE candidates (b varbinary(4)) ENGINE = MyISAM"))
	must(db.Exec("INSERT INTO unicode VALUES (?)", all.String()))
	anyByte := byteRange{0, 0xff}
	high := byteRange{0x80, 0xff}
	digit := byteRange{'0', '9'}
	for _, ranges := range [][]byteRange{
		{anyByte},
		{anyByte, anyByte},
		{{0x8f, 0x8f}, high, high},
		{{0, 0}, {0, 0}, {0xd7, 0xe0}, anyByte}, // surrogates in UTF-32
		{{0x84, 0x85}, digit, high, digit},      // the ends of GB 18030's ranges, which are not mapped
		{{0xe3, 0xe3}, digit, high, digit},
	} {
		must(db.Exec("INSERT INTO candidates " + sequences(ranges)))
	}
}

func compareRunes(t *testing.T, charset string, got, want []rune) {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("%s, character %d: the stream has %U, and the server %U", charset, i, got[i], want[i])
			return
		}
	}
	if len(got) != len(want) {
		t.Errorf("%s: the stream has %d characters, and the server %d", charset, len(got), len(want))
	}
}
