package loss_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/loss"
)

const version1 = `ottla1:{"accepted":2,"warnings":[{"kind":"deleted","message":"second","several":true}]}`

func TestFormatVersion1(t *testing.T) {
	l := loss.Ledger{Accepted: 2}
	changed := []bool{l.Add("deleted", "first"), l.Add("deleted", "first"), l.Add("deleted", "second")}
	if l.String() != version1 || fmt.Sprint(changed) != "[true false true]" {
		t.Errorf("got %v after the changes %v", l, changed)
	}
}

func TestOnlyANewNumberAcceptsLosses(t *testing.T) {
	for _, c := range []struct {
		stored   string
		number   int64
		warnings int
		accepts  bool
	}{
		{stored: version1, number: 2, warnings: 1},
		{stored: version1, number: 0, warnings: 1},
		{stored: version1, number: 3, accepts: true},
		{stored: "ottla1:{}", number: 1, accepts: true},
		{stored: "", number: 1},
		{stored: "connector-consumer-c-0-member", number: 1},
	} {
		l, accepts := loss.Open(c.stored, c.number)
		if len(l.Messages()) != c.warnings || accepts != c.accepts || l.Accepted != c.number {
			t.Errorf("%+v: got %v and %v", c, l, accepts)
		}
	}
}

func TestALedgerFitsIntoTheMetadataOfAnOffset(t *testing.T) {
	var l loss.Ledger
	for i := range 100 {
		long := fmt.Sprint(i, strings.Repeat("<", 5000)) // JSON needs six bytes for each
		l.Add(long, long)
	}
	stored, _ := loss.Open(l.String(), 0)
	if len(l.String()) > 4096 || len(stored.Warnings) != len(l.Warnings) || !stored.Has("other") {
		t.Errorf("got %d bytes: %v", len(l.String()), l)
	}
}
