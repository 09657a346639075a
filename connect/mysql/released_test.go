package mysql

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// releasedValues returns the values of a topic's records in the test data that a released worker wrote.
// Package internal/test/released describes the file. Only records whose key contains keyPart count.
func releasedValues(t *testing.T, topic, keyPart string) (values [][]byte) {
	t.Helper()
	text, err := os.ReadFile("../../internal/test/released/testdata/sources1.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(line, "\t")
		if fields[0] == "record" && fields[1] == topic && strings.Contains(fields[3], keyPart) {
			values = append(values, []byte(fields[4]))
		}
	}
	return values
}

// releasedColumns returns the columns of shop.items that the released history has at an offset.
func releasedColumns(t *testing.T, server string, storedOffset []byte) (columns []string) {
	t.Helper()
	r := restorer{catalog: ddl.NewCatalog(0, "utf8mb4"), server: server}
	if err := json.Unmarshal(storedOffset, &r.at); err != nil {
		t.Fatal(err)
	}
	r.byGTID = r.at.gtids != ""
	for _, value := range releasedValues(t, "history", "") {
		var record historyRecord
		if err := json.Unmarshal(value, &record); err != nil {
			t.Fatal(err)
		}
		r.apply(record)
	}
	table := r.catalog.Table(cdc.TableID{Namespace: "shop", Name: "items"})
	if table == nil || !slices.Equal(table.Key, []string{"id"}) {
		t.Fatalf("at %s, the table is %+v, want one with the key id", storedOffset, table)
	}
	for _, column := range table.Columns {
		columns = append(columns, column.Name+" "+column.Type)
	}
	return columns
}

// The released worker took a snapshot, and later streamed an ALTER TABLE that adds a column.
func TestReleasedHistoryGivesTheDefinitionAtEachOffset(t *testing.T) {
	for _, server := range []string{"mysql", "mysql-gtids"} {
		offsets := releasedValues(t, "connect-offsets", `["`+server+`"`)
		want := []string{"id INT", "name VARCHAR"}
		if got := releasedColumns(t, server, offsets[0]); !slices.Equal(got, want) {
			t.Errorf("%s: at the first offset the columns are %q, want %q", server, got, want)
		}
		want = append(want, "note VARCHAR")
		if got := releasedColumns(t, server, offsets[len(offsets)-1]); !slices.Equal(got, want) {
			t.Errorf("%s: at the last offset the columns are %q, want %q", server, got, want)
		}
	}
}
